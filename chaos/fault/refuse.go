package fault

import (
	"context"
	"fmt"
)

// applyRefuse writes to the lab's table whose rows name the server that refuses them. It has nothing to undo: only a
// rebuild gets the node past the transaction.
func applyRefuse(ctx context.Context, w World, f Fault, a *Active) error {
	port, err := texts(ctx, w.SQL(f.Node), `select current_setting('port')`)
	if err != nil {
		return err
	}
	if err := w.SQL(f.Peer).Exec(ctx, `insert into public.refused (port) values (`+quote(port[0])+`)`); err != nil {
		return err
	}
	a.Proof = fmt.Sprintf("%s has committed a row that %s refuses", f.Peer, f.Node)
	return nil
}

package fault

import "context"

// applyRefuse writes to the lab's table whose rows name the server that refuses them. It has nothing to undo: only a
// rebuild gets the node past the transaction.
func applyRefuse(ctx context.Context, a *Active) error {
	port, err := texts(ctx, a.db(), `select current_setting('port')`)
	if err != nil {
		return err
	}
	err = a.world.SQL(a.Fault.Peer).Exec(ctx, `insert into public.refused (port) values (`+quote(port[0])+`)`)
	return a.prove(err, "%s has committed a row that %s refuses", a.Fault.Peer, a.Node)
}

package fault

import (
	"context"
	"fmt"
)

// RefusalSchema returns what ApplyRefuse needs on every node: a table whose rows name the server that refuses them.
// The server takes such a row in a rebuild, which creates triggers after its copy.
func RefusalSchema() []string {
	return []string{
		`create table public.refused (id uuid primary key default gen_random_uuid(), port text not null)`,
		`create function public.refuse() returns trigger language plpgsql as $$ begin
			if new.port = current_setting('port') then
				raise 'refused by healer chaos';
			end if;
			return new;
		end $$`,
		`create trigger refuse before insert on public.refused for each row execute function public.refuse()`,
		`alter table public.refused enable replica trigger refuse`,
	}
}

// applyRefuse has nothing to undo: only a rebuild gets the node past the transaction.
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

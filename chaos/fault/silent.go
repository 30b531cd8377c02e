package fault

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Drift is the table that faults write to, for example silently: no client writes it.
const Drift = "public.drift"

// DriftSchema creates that table. It has to be run on every node before anything is replicated.
func DriftSchema() []string {
	return []string{
		`create table if not exists ` + Drift + ` (id int primary key, v text not null)`,
		`insert into ` + Drift + ` select i, '' from generate_series(1, 1000) i on conflict do nothing`,
	}
}

// silentWrite updates a row, deletes one and inserts one in a transaction that the mesh does not send,
// because it has a replication origin of nobody.
func silentWrite(ctx context.Context, a *Active) error {
	const stranger = `'chaos_stranger'`
	on := a.db()
	// Rows that no earlier fault has chosen; the one that is inserted has the negative key of the first.
	keys, err := on.Texts(ctx, `select id::text from `+Drift+` t where v = '' and not exists (select from `+Drift+` n where n.id = -t.id) order by random() limit 2`)
	if err == nil {
		err = on.Exec(ctx, `select pg_replication_origin_create(`+stranger+`) where not exists (select from pg_replication_origin where roname = `+stranger+`)`)
	}
	switch {
	case err != nil:
		return moot(err) // another fault has the server
	case len(keys) < 2:
		return fmt.Errorf("%s has no rows left", Drift)
	}
	err = on.Exec(ctx, strings.Join([]string{
		`select pg_replication_origin_session_setup(` + stranger + `)`, `begin`,
		`update ` + Drift + ` set v = 'silent' where id = ` + keys[0],
		`delete from ` + Drift + ` where id = ` + keys[1],
		`insert into ` + Drift + ` values (-` + keys[0] + `, 'silent')`,
		`commit`, `select pg_replication_origin_session_reset()`,
	}, "; "))
	if err != nil { // the transaction may have committed all the same
		there, unread := awaitRow(ctx, on, `select count(*)::text from `+Drift+` where id = -`+keys[0], "no answer")
		if unread != nil {
			return errors.Join(err, unread)
		}
		if there == "0" {
			return moot(err)
		}
	}
	for _, key := range []string{keys[0], keys[1], "-" + keys[0]} {
		a.Planted = append(a.Planted, Drift+" "+key)
	}
	a.Proof = "changed are the rows " + strings.Join(a.Planted, ", ")
	return nil
}

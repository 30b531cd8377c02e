package fault

import (
	"context"
	"fmt"
)

// NeedsHealLinks reports whether the kind needs the cluster of a scenario with heal_links, which has the
// table Drift and a role for each subscription.
func (k Kind) NeedsHealLinks() bool {
	e, _ := k.entry()
	return e.Needs == needsHealLinks
}

// Unsettled is a query for how many rows of Drift are not what the faults DuplicateKey should have
// left: the later of the two rows, and the other row of both transactions.
const Unsettled = `select (count(*) filter (where v = 'earlier')
	+ abs(2 * count(*) filter (where v = 'later') - count(*) filter (where v = 'rest')))::text from ` + Drift

// prepare runs statements in a transaction that stays open without a session, and returns its name as
// a literal. It is rolled back with the fault, unless it was committed.
func (a *Active) prepare(ctx context.Context, db Database, sql string) (string, error) {
	gid := quote("fault " + a.Fault.String())
	a.onHeal(func(ctx context.Context) error {
		open, err := db.Texts(ctx, `select gid from pg_prepared_xacts where gid = `+gid)
		if err != nil || len(open) == 0 {
			return err
		}
		return db.Exec(ctx, `rollback prepared `+gid)
	})
	return gid, db.Exec(ctx, `begin; `+sql+`; prepare transaction `+gid)
}

// duplicateKey has two nodes insert one key before either commits.
func duplicateKey(ctx context.Context, a *Active) error {
	key, err := texts(ctx, a.db(), `select (max(id) + 1)::text from `+Drift)
	if err != nil {
		return err
	}
	nodes, gid := []string{a.Node, a.Fault.Peer}, ""
	for i, v := range []string{"earlier", "later"} {
		insert := fmt.Sprintf(`insert into %s values (%s, '%s'), (%[2]s + %[4]d, 'rest')`, Drift, key[0], v, i+1)
		gid, err = a.prepare(ctx, a.world.SQL(nodes[i]), insert)
		if err != nil {
			return err
		}
	}
	for _, n := range nodes {
		if err := a.world.SQL(n).Exec(ctx, `commit prepared `+gid); err != nil {
			return err
		}
	}
	a.Proof = "both have committed row " + key[0] + " of " + Drift
	return nil
}

// tableLock locks a table that no client needs, and has the peer write to it.
func tableLock(ctx context.Context, a *Active) error {
	db := a.db()
	if _, err := a.prepare(ctx, db, `lock `+Drift+` in share mode`); err != nil {
		return err
	}
	if err := a.world.SQL(a.Fault.Peer).Exec(ctx, `update `+Drift+` set v = v where id = (select min(id) from `+Drift+`)`); err != nil {
		return err
	}
	pid, err := awaitRow(ctx, db, `select pid::text from pg_locks where not granted and relation = `+quote(Drift)+`::regclass`,
		"no session is waiting for a lock on "+Drift+" on "+a.Node)
	return a.prove(err, "process %s waits for the lock", pid)
}

// loginRefuse locks out the role of the peer's subscription, which has the subscription's name.
func loginRefuse(ctx context.Context, a *Active) error {
	db, role := a.db(), a.world.Subscription(a.Fault.Peer, a.Node)
	a.onHeal(func(ctx context.Context) error { return db.Exec(ctx, `alter role `+identifier(role)+` login`) })
	if err := db.Exec(ctx, `alter role `+identifier(role)+` nologin`); err != nil {
		return err
	}
	_, err := some(ctx, db, `select pg_terminate_backend(pid)::text from pg_stat_replication where usename = `+quote(role), "role "+role+" had no session")
	return a.prove(err, "the role is NOLOGIN, and its session was ended")
}

package tablelock_test

import (
	"testing"

	"healer/internal/lab/localpg/pgtest"
)

// squatSQL takes the advisory locks that the next migration of n1 would try first, and those that release 0.7 took.
// $1 is n1's next transaction ID. New sessions are left out, because their process IDs cannot be foretold.
const squatSQL = `SELECT count(pg_try_advisory_lock(a, b)) FROM (
	SELECT value, (hashtext(kind) & ~1048575) | (pid & 1048575)
	FROM pg_stat_activity, generate_series($1::int, $1 + 20) x, LATERAL (
		VALUES ('requester', x), ('taken', hashtext(x || ' on n1'))
		UNION SELECT 'pass', hashtext(roname) FROM pg_replication_origin) flags(kind, value)
	UNION SELECT hashtext(roname), pid FROM pg_replication_origin, pg_stat_activity
	UNION SELECT hashtext(x || ' on n1'), 0 FROM generate_series($1, $1 + 20) x
	UNION SELECT 'healer_ddl.woken'::regclass::oid::int, generate_series($1, $1 + 20)
	UNION SELECT 0, generate_series(2000000000, 2000000040)
	UNION SELECT 'item'::regclass::oid::int, generate_series(2000000020, 2000000080)) keys(a, b)`

func TestAdvisoryLocksOfAGuestHoldUpNoMigration(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	m := l.client("n1")
	next := l.Text("n1", "SELECT pg_current_xact_id()::text")
	var guests []*client
	for _, node := range l.Mesh.Names() {
		guest := l.login(node, "reader").must("SET application_name = 'healer: awaiting migrations'")
		l.Must(guest.conn.ExecParams(t.Context(), squatSQL, [][]byte{[]byte(next)}, nil, nil, nil).Read().Err)
		guests = append(guests, guest)
	}
	m.must("BEGIN", toCents)
	late := l.client("n2").start("UPDATE item SET price = price + 1")
	l.becomes(waiters, "1", "n2")
	m.must("COMMIT")
	l.Must(<-late)
	l.becomes(prices, "501")
	l.becomes(leftOver, "0")
	for _, guest := range guests {
		guest.must("SELECT")
	}
}

func TestCopiedPassOpensNoGate(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1").must("BEGIN", toCents)
	late := l.client("n2").start(
		"SELECT pg_advisory_lock_shared(classid::int, objid::int) FROM pg_locks WHERE locktype = 'advisory'",
		"UPDATE item SET price = 6")
	l.becomes(waiters, "1", "n2")
	m.must("COMMIT")
	if <-late == nil {
		t.Error("the client has got through")
	}
	l.becomes(prices, "500")
}

func TestNoCommandMakesATableLookNew(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	m := l.client("n1").must("BEGIN", "GRANT SELECT (ctid) ON item TO reader", toCents)
	late := l.client("n2").start("UPDATE item SET price = price + 1")
	l.becomes(waiters, "1", "n2")
	m.must("COMMIT")
	l.Must(<-late)
	l.becomes(prices, "501")
}

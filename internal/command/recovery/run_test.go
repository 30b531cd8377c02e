package recovery_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// all is a hash of a node's rows, each one counted in the table without a key.
const all = `SELECT md5(concat(
	(SELECT string_agg(kv::text, ',' ORDER BY k) FROM kv), (SELECT string_agg(v, ',' ORDER BY v) FROM log)))`

// leftovers are the temporary objects of a recovery.
const leftovers = `SELECT concat_ws(' ',
	(SELECT string_agg(roname, ' ') FROM pg_replication_origin WHERE roname LIKE 'healer:gap:%'),
	(SELECT string_agg(slot_name, ' ') FROM pg_replication_slots WHERE slot_name LIKE 'healer%clone%'),
	(SELECT string_agg(objid::text, ' ') FROM pg_locks WHERE locktype = 'advisory'))`

// gap kills n1 while n3 lacks new, changed and deleted rows that n2 has.
func (l *lab) gap() {
	l.Helper()
	ctx := l.Context()
	l.Exec("n1", `INSERT INTO kv SELECT i, 'both' FROM generate_series(1, 50) i; INSERT INTO log VALUES ('both')`)
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	l.Must(l.Mesh.Follow(ctx, "n3", "n1", false))
	for i := range 40 {
		l.Exec("n1", fmt.Sprintf(`INSERT INTO kv VALUES (%d, 'gap'); INSERT INTO log VALUES ('gap %d')`, 100+i, i))
	}
	l.Exec("n1", `UPDATE kv SET v = 'changed' WHERE k <= 10; DELETE FROM kv WHERE k BETWEEN 11 AND 20`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.Must(l.Mesh.Kill(ctx, "n1"))
	l.Must(l.Mesh.Follow(ctx, "n3", "n1", true)) // n1 does not answer any more
}

// equal checks that the survivors are equal, and nothing of a recovery is left.
func (l *lab) equal() {
	l.Helper()
	if l.Text("n2", all) != l.Text("n3", all) {
		l.Error("the survivors differ")
	}
	for _, n := range []string{"n2", "n3"} {
		if left := l.Text(n, leftovers); left != "" {
			l.Errorf("left on %s: %s", n, left)
		}
	}
	if got := l.Text("n3", `SELECT count(*)::text FROM log WHERE v LIKE 'gap%'`); got != "40" {
		l.Errorf("n3 has %s rows of the gap, want 40, each once", got)
	}
}

// A gap is carried by hand without agents, from the given node, and not while another recovery
// runs.
func TestRunByHand(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	l.healer(1, "recovery run --failed n1 --yes", "node_alive: n1 has not been declared failed")
	l.gap()

	const fences = `SELECT count(*)::text FROM pg_replication_origin WHERE roname LIKE 'healer:fence:%'`
	l.healer(0, "recovery run --failed n1 --dry-run", "source: n2", "subscribe n2 -> n3")
	l.healer(1, "recovery run --failed n1 --source n3 --yes", "source_behind", "hint: choose a source that has all the transactions: n2")
	l.healer(1, "recovery run --failed n1", "will not replicate from n1", `you typed "no" instead of n1, so nothing was done`)
	if got := l.Text("n2", fences); got != "0" {
		t.Fatalf("%s fences, although nothing was to be done", got)
	}

	// Another recovery seems to run, because its lock is held.
	rival, err := l.Mesh.Node("n3").Connect(ctx)
	l.Must(err)
	_, err = rival.Exec(ctx, "SELECT pg_advisory_lock($1)", topology.RecoveryLock("n1"))
	l.Must(err)
	l.healer(1, "recovery run --failed n1 --yes", "recovery_running")
	l.Must(rival.Close(context.WithoutCancel(ctx)))

	if code, said := l.run("n1\n", "recovery run --failed n1 --source n2 --target n3"); code != 0 || !strings.Contains(said, ": verified after") {
		t.Fatalf("exit code %d\n%s", code, said)
	}
	l.equal()
	l.healer(0, "recovery run --failed n1 --yes", "nothing to do")
	l.healer(0, "recovery run --failed n1 --yes -o json", `"dry_run": false`)
}

// n3 has never applied anything of n1, and no agent remembers what it had confirmed. Its recovery
// slot begins before everything that it lacks.
func TestRunForOneThatHasNothing(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	l.Must(l.Mesh.Follow(ctx, "n3", "n1", false))
	for i := range 40 {
		l.Exec("n1", fmt.Sprintf(`INSERT INTO kv VALUES (%d, 'gap'); INSERT INTO log VALUES ('gap %d')`, i, i))
	}
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.Must(l.Mesh.Kill(ctx, "n1"))
	l.Must(l.Mesh.Follow(ctx, "n3", "n1", true))
	l.healer(0, "recovery run --failed n1 --yes", ": verified after")
	l.equal()
}

// Two runs at the same time carry the gap once: one waits for the other.
func TestRunTwice(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.gap()
	var g sync.WaitGroup
	for range 2 {
		g.Go(func() { l.healer(0, "recovery run --failed n1 --yes --wait") })
	}
	g.Wait()
	l.equal()
}

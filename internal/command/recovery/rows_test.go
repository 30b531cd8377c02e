package recovery_test

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/setup/engines"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// engine is the test's own engine, for what no command does.
func (l *lab) engine() *engine.Engine {
	l.Helper()
	servers := map[string]*postgres.Server{}
	for _, s := range l.Mesh.Nodes() {
		server, err := postgres.Open(s.Name(), s.DSN())
		l.Must(err)
		l.Cleanup(server.Close)
		servers[s.Name()] = server
	}
	e := engines.New(config.EngineAuto, engine.Options{Cluster: "app", Servers: servers, Log: slog.New(slog.DiscardHandler)})
	l.Cleanup(e.Close)
	return e
}

// progress is a node's progress for n1.
func (l *lab) progress(node string) string {
	l.Helper()
	if l.Mesh.Engine() != localpg.Native {
		return l.Text(node, `SELECT remote_lsn::text FROM pg_replication_origin_status WHERE external_id = '`+l.Mesh.Slot("n1", node)+`'`)
	}
	return l.Text(node, `SELECT remote_lsn::text FROM pg_replication_origin_status s JOIN pg_subscription u ON s.external_id = 'pg_' || u.oid
		WHERE u.subname = '`+localpg.SubscriptionName(node, "n1")+`'`)
}

// If the operator asks for it, a gap that no slot has is carried as rows, including deletions. It
// counts as carried only when all rows are equal. Then n1 is taken back, and nothing is applied
// twice.
func TestRunRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	e := l.engine()
	e.ObserveAll(ctx)
	l.gap()
	// A later change of a row that n1 has deleted: it stays.
	l.Exec("n3", `UPDATE kv SET v = 'n3' WHERE k = 15`)
	slot := topology.RecoverySlotName("app", "n2", "n3")
	l.healer(0, "slots drop --node n2 --slot "+slot+" --yes "+slot, "dropped")
	old := l.progress("n3")

	const command = "recovery run --failed n1 --yes"
	l.healer(1, command, "slot_missing", "healer recovery run --failed n1 --rows")
	l.healer(0, command+" --rows --dry-run", "ROWS, NOT TRANSACTIONS", "rows n2 -> n3")
	if l.Text("n2", all) == l.Text("n3", all) || l.progress("n3") != old {
		t.Fatal("what is only shown, or refused, was done")
	}

	// A table without a key is compared but not repaired, so nothing counts as carried.
	l.healer(1, command+" --rows", "some rows still differ between", "public.log: 40 rows differ", "healer verify --repair --dry-run --origin n1")
	if got := l.progress("n3"); got != old {
		t.Errorf("n3 counts as having n1 up to %s, although it has not", got)
	}
	if got := l.Text("n3", `SELECT count(*)::text FROM pg_replication_origin WHERE roname LIKE 'healer:gap:%'`); got != "1" {
		t.Errorf("%s gap marks on n3, want one until it is healed", got)
	}
	// The operator adds the rows, with an origin, so that the mesh does not forward them.
	hidden, err := l.Mesh.Node("n3").Connect(ctx)
	l.Must(err)
	_, err = hidden.Exec(ctx, `SELECT pg_replication_origin_create('by hand'); SELECT pg_replication_origin_session_setup('by hand')`)
	l.Must(err)
	_, err = hidden.Exec(ctx, `INSERT INTO log SELECT 'gap ' || i FROM generate_series(0, 39) i`)
	l.Must(err)
	l.Must(hidden.Close(ctx))

	l.healer(0, command+" --rows", ": verified after", "ROWS, NOT TRANSACTIONS, copied from n2 to n3", "rows  ")
	l.equal()
	if a, b := l.progress("n2"), l.progress("n3"); a != b {
		t.Errorf("n2 counts as having n1 up to %s, n3 up to %s", a, b)
	}
	if got := l.Text("n3", `SELECT string_agg(k::text, ',' ORDER BY k) FROM kv WHERE k BETWEEN 11 AND 20`); got != "15" {
		t.Errorf("of the deleted rows n3 has %q: want 15, which it wrote later", got)
	}
	l.healer(0, command+" --rows", "nothing to do")

	l.Must(l.Mesh.Node("n1").Start(ctx))
	for _, n := range []string{"n2", "n3"} {
		for _, f := range e.Observe(ctx, n).Fences {
			l.Must(e.Unfence(ctx, n, f))
		}
	}
	l.Exec("n1", `INSERT INTO kv VALUES (1000, 'back'); INSERT INTO log VALUES ('back')`)
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	l.equal()
	if a, b := l.Text("n1", `SELECT count(*)::text FROM log`), l.Text("n3", `SELECT count(*)::text FROM log`); a != b || a != "42" {
		t.Errorf("n1 has %s rows without a key, n3 %s: want 42", a, b)
	}
}

// A run is killed after the progress was moved and before the mark was removed. Then the rows are
// compared again, the mark is removed, and the progress stays.
func TestRowsResumed(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	e := l.engine()
	e.ObserveAll(ctx)
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `ALTER TABLE log ADD PRIMARY KEY (v)`)
	}
	l.gap()
	slot := topology.RecoverySlotName("app", "n2", "n3")
	l.healer(0, "slots drop --node n2 --slot "+slot+" --yes "+slot, "dropped")
	var from topology.LSN
	for _, s := range e.Observe(ctx, "n3").Subscriptions {
		if s.Name == localpg.SubscriptionName("n3", "n1") {
			from = s.Progress
		}
	}
	l.healer(0, "recovery run --failed n1 --yes --rows", ": verified after")
	to, err := topology.ParseLSN(l.progress("n3"))
	l.Must(err)
	if from == 0 || to <= from {
		t.Fatalf("progress from %s to %s", from, to)
	}
	_, err = e.MarkGap(ctx, "n3", "n1", from, to)
	l.Must(err)
	began := time.Now()
	l.healer(0, "recovery run --failed n1 --yes --rows", ": verified after", fmt.Sprintf("progress %s -> %s", to, to), " 0 differed")
	t.Logf("the second comparison took %s", time.Since(began))
	if l.Text("n2", all) != l.Text("n3", all) || l.Text("n3", leftovers) != "" {
		t.Error("the survivors differ, or something is left")
	}
}

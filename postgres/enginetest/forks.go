package enginetest

import (
	"path/filepath"
	"strings"

	"healer/internal/data/compare/lineage"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// keepsHistory gives n1's peers the slots that agents would, and n1 a past.
func keepsHistory(r rig) {
	ctx := r.Context()
	for _, n := range []string{"n2", "n3"} {
		r.subscribed(n, "n1")
		r.subscribed("n1", n)
		_, err := r.e.EnsurePublication(ctx, n)
		r.Must(err)
		r.Must(r.e.CreateSeed(ctx, n, "n1"))
		r.Must(r.e.CreateHistory(ctx, n))
		trail, err := r.e.Trail(ctx, n)
		r.Must(err)
		r.Must(r.e.MarkHistory(ctx, n, trail.Now))
	}
	r.Exec("n1", "INSERT INTO kv VALUES (1, 'n1'), (2, 'n1')")
	r.CaughtUp()
}

// wantLacks checks n1, which has last taken part on that timeline. An empty want stands for nothing.
func (r rig) wantLacks(timeline uint32, want string, lost ...string) {
	r.Helper()
	m := lineage.Mesh{Engine: r.e, Servers: map[string]*postgres.Server{}}
	for _, n := range r.Mesh.Nodes() {
		s, err := postgres.Open(n.Name(), n.DSN())
		r.Must(err)
		r.Cleanup(s.Close)
		m.Servers[n.Name()] = s
	}
	r.within("n1 is back", func() bool { return r.e.Observe(r.Context(), "n1").Reachable })
	proof, err := m.Prove(r.Context(), planner.Check{Node: "n1", Of: r.observed("n1").Identity, Timeline: timeline}, lost)
	r.Must(err)
	if (want == "") != (proof.Lacks == "") || !strings.HasPrefix(proof.Lacks, want) || len(proof.Unasked) != len(lost) {
		r.Errorf("without %v: %+v, want %q", lost, proof, want)
	}
}

// confirmed waits until n2 will send n1 nothing again of what it has written.
func (r rig) confirmed() {
	r.Helper()
	end := r.Text("n2", "SELECT pg_current_wal_flush_lsn()::text")
	r.within("n1 has confirmed "+end, func() bool {
		return pgtest.Value[bool](r.Lab, "n2", "SELECT confirmed_flush_lsn >= $1::pg_lsn FROM pg_replication_slots WHERE slot_name = $2", end, r.Mesh.Slot("n2", "n1"))
	})
}

// loses takes n1 back to where it was before a statement of a node.
func (r rig) loses(node, sql string) {
	r.Helper()
	ctx, n1, dir := r.Context(), r.Mesh.Node("n1"), filepath.Join(r.TempDir(), "snapshot")
	_, err := r.e.Flush(ctx, "n1") // what it has lost before is older than its last commit
	r.Must(err)
	r.Must(n1.Stop(ctx, localpg.Fast))
	r.Must(n1.SaveData(dir))
	r.back("n1")
	r.Exec(node, sql)
	if node == "n1" {
		r.streaming()
		r.CaughtUp()
	}
	r.confirmed()
	r.Must(r.Mesh.Kill(ctx, "n1"))
	r.Must(n1.LoadData(dir))
	r.back("n1")
}

// losesNothing: neither a crash nor a promotion under load is a loss, although a DELETE that finds no row leaves no
// commit timestamp, and Spock's subscribers get one for a transaction that only creates a mark.
func losesNothing(r rig) {
	ctx := r.Context()
	r.Exec("n1", `SELECT pg_replication_origin_create('unsent'); SELECT pg_replication_origin_session_setup('unsent');
		BEGIN; DELETE FROM kv WHERE k = 2; COMMIT; SELECT pg_replication_origin_session_reset()`)
	r.Exec("n2", "DELETE FROM kv WHERE k = 2")
	r.CaughtUp()
	r.endsWithAMark()
	r.confirmed()
	defer r.write("n2", 100_000)()
	r.Must(r.Mesh.Kill(ctx, "n1"))
	r.back("n1")
	r.wantLacks(1, "")
	r.wantLacks(1, "", "n3")
	// Until a worker of Spock 5 has applied something, it records its progress with its own clock's time. After a
	// promotion that counts as a lost transaction, because nothing tells the two apart.
	r.Exec("n1", "INSERT INTO kv VALUES (8, 'n1')")
	for _, n := range []string{"n2", "n3"} {
		r.within(n+" has a row of n1's new life", func() bool { return pgtest.Value[bool](r.Lab, n, "SELECT count(*) = 1 FROM kv WHERE k = 8") })
	}
	r.Must(r.Mesh.Node("n1").ForkTimeline(ctx))
	r.Exec("n1", "INSERT INTO kv VALUES (3, 'n1')")
	r.wantLacks(1, "")
	r.wantLacks(1, "", "n3")
}

// endsWithAMark makes a mark n1's last commit. Spock 5 records its progress a moment later, with that commit's timestamp.
func (r rig) endsWithAMark() {
	r.Exec("n1", "SELECT pg_replication_origin_create('healer:test')")
	at := r.Text("n1", "SELECT pg_xact_commit_timestamp(xmin)::text FROM pg_replication_origin WHERE roname = 'healer:test'")
	for _, n := range []string{"n2", "n3"} {
		if pgtest.Value[bool](r.Lab, n, "SELECT count(*) = 1 FROM pg_tables WHERE schemaname = 'spock' AND tablename = 'progress'") {
			r.within(n+" has recorded its progress", func() bool {
				return pgtest.Value[bool](r.Lab, n, "SELECT count(*) > 0 FROM spock.progress WHERE pg_xact_commit_timestamp(xmin) = $1::timestamptz", at)
			})
		}
	}
}

// losesReceived: the hole is found although the apply worker has gone on behind it, also without a third node.
func losesReceived(r rig) {
	const want = "lacks a change that n2 made to table public.kv"
	for i, sql := range []string{"DELETE FROM kv WHERE k = 1", "INSERT INTO kv VALUES (4, 'n2')"} {
		r.confirmed()
		r.loses("n2", sql)
		r.Exec("n2", "INSERT INTO kv VALUES ($1, 'n2')", 10+i)
		r.confirmed()
		r.within("n3 has that too", func() bool { return pgtest.Value[bool](r.Lab, "n3", "SELECT count(*) = 1 FROM kv WHERE k = $1", 10+i) })
		r.wantLacks(2, want)
		r.wantLacks(2, want, "n3")
	}
}

// losesOwn: a lost transaction is found although the log has grown over it.
func losesOwn(r rig) {
	const want = "lacks its own transaction"
	r.loses("n1", "INSERT INTO kv VALUES (5, 'n1')")
	r.Exec("n1", "SELECT pg_logical_emit_message(true, 'test', repeat('x', 1000000))")
	r.Exec("n1", "CHECKPOINT")
	if refusal := planner.HistoryDiverged("n1", r.e.ObserveAll(r.Context()), topology.Memory{}); refusal != nil {
		r.Fatalf("positions show it already: %v", refusal)
	}
	r.wantLacks(2, want)
	r.wantLacks(2, want, "n3")
	r.wantLacks(1, "cannot be checked") // it was restarted since its promotion, and nobody says when that was
}

// beginsAnew: after a crash nothing comes back of what a node had applied of a provider's earlier, longer log.
func beginsAnew(r rig) {
	ctx := r.Context()
	r.loses("n1", "SELECT pg_logical_emit_message(false, 'test', repeat('x', 4000000)); INSERT INTO kv VALUES (6, 'n1')")
	_, err := r.e.Fence(ctx, "n2", r.subscribed("n2", "n1"), lostID())
	r.Must(err)
	slot, err := r.e.RenewSlot(ctx, "n1", "n2")
	r.Must(err)
	sub := r.subscribed("n2", "n1")
	r.Must(r.e.Continue(ctx, "n2", sub, slot.Confirmed))
	r.Exec("n1", "INSERT INTO kv VALUES (7, 'n1')")
	r.within("n2 reads on", func() bool { return pgtest.Value[bool](r.Lab, "n2", "SELECT count(*) = 1 FROM kv WHERE k = 7") })
	r.Must(r.e.Disable(ctx, "n2", sub.ID))
	r.crash("n2")
	got, err := r.e.Progress(ctx, "n2", sub.Origin, false)
	if end := r.observed("n1").Flushed; err != nil || got <= slot.Confirmed || got > end {
		r.Errorf("progress is %s, %v; want one in (%s, %s]", got, err, slot.Confirmed, end)
	}
}

// crash kills a node whose log is on disk, and starts it again.
func (r rig) crash(node string) {
	r.Helper()
	_, err := r.e.Flush(r.Context(), node)
	r.Must(err)
	r.Must(r.Mesh.Kill(r.Context(), node))
	r.back(node)
}

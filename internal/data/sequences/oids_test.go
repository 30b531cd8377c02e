package sequences_test

import (
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/sequences"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

func TestSuccessorGivesLargeObjectsOtherOIDs(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{"CREATE TABLE docs (body oid PRIMARY KEY)"}})
	servers := journaltest.Connect(l, "postgres", journal.Settings{Record: true}, false).Servers
	pass := func() {
		t.Helper()
		for range 5 {
			highest, err := sequences.HighestOID(t.Context(), servers["n1"])
			l.Must(err)
			ahead, err := sequences.PassOIDs(t.Context(), servers["n2"], highest)
			l.Must(err)
			if ahead {
				return
			}
		}
		t.Fatal("the counter of n2 does not get ahead")
	}
	wantAbove := func(oid string) {
		t.Helper()
		if l.Text("n2", "SELECT (lo_create(0) > "+oid+")::text") != "true" {
			t.Errorf("n2 uses an OID below %s", oid)
		}
	}
	pass()
	wantAbove(l.Text("n1", "SELECT max(lo_create(0))::text FROM generate_series(1, 1000)"))

	// These are made as pg_restore makes them. No counter can pass the second.
	l.Exec("n1", "SELECT lo_create(700000), lo_create(4294967295)")
	pass()
	wantAbove("700000")
}

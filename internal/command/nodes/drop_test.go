package nodes_test

import (
	"encoding/json"
	"strings"
	"testing"

	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// The part of drop's JSON that these tests read.
type droppedDoc struct {
	Verified bool          `json:"verified"`
	Lost     []events.Lost `json:"lost"`
	Removed  []struct{ Node, Kind, Name string }
	Left     []struct{ Node, Kind, Name string }
	Lines    string `json:"lines"`
	Event    string `json:"event"`
}

func TestDrop(t *testing.T) {
	t.Parallel()
	l := newLab(t, 18)
	l.fill()
	l.fails("cannot drop n1, because its server is still running", "drop", "n1", "--yes")
	l.fails("not in the configuration file", "drop", "n9", "--yes")

	// Healer's slots for n1, and one of another program that must stay.
	for _, n := range []string{"n2", "n3"} {
		l.Exec(n, `SELECT pg_create_logical_replication_slot('spock_app_recovery_`+n+`_n1', 'pgoutput')`)
		l.Exec(n, `SELECT pg_replication_origin_create('healer:repair:n1'), pg_replication_origin_create('healer:bar:app:n1:behind_watermark:1:1'),
			pg_replication_origin_create('healer:owed:app:n1:n2')`)
	}
	l.Exec("n2", `SELECT pg_create_logical_replication_slot('of_somebody', 'pgoutput')`)
	l.lose()

	var dry droppedDoc
	l.ok(&dry, "drop", "n1", "--dry-run")
	if len(dry.Removed) == 0 || l.left("n2") == 0 || dry.Lines != "lines 6 to 9" || dry.Event != "" {
		t.Fatalf("dry run: %+v, %d left", dry, l.left("n2"))
	}
	// Only n1 knew which slots it read from: they are listed, and dropped by name.
	if len(dry.Left) != 3 {
		t.Errorf("left: %+v", dry.Left)
	}
	slots := []string{"--slot", "n2/" + localpg.SubscriptionName("n1", "n2"), "--slot", "n3/" + localpg.SubscriptionName("n1", "n3")}
	drop := append([]string{"drop", "n1"}, slots...)
	if code, _, say := l.run(t.Context(), "n2\n", drop...); code != 1 || !strings.Contains(say, "nothing was done") || l.left("n2") == 0 {
		t.Fatalf("the wrong name: exit code %d\n%s", code, say)
	}
	l.fails("no such logical slot", "drop", "n1", "--yes", "--slot", "n2/nothing")

	// A killed run has done a part of it.
	l.Exec("n3", `ALTER SUBSCRIPTION sub_n3_from_n1 SET (slot_name = NONE); DROP SUBSCRIPTION sub_n3_from_n1`)
	if code, _, say := l.run(t.Context(), "n1\n", drop...); code != 0 {
		t.Fatalf("exit code %d\n%s", code, say)
	}
	for _, n := range []string{"n2", "n3"} {
		if got := l.left(n); got != 0 {
			t.Errorf("%d things of n1 are left on %s", got, n)
		}
	}
	if got := pgtest.Value[int64](l.Lab, "n2", `SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'of_somebody'`); got != 1 {
		t.Error("another program's slot is gone")
	}
	e := l.event(events.NodeDropped)
	var d events.Dropped
	l.Must(json.Unmarshal(e.Data, &d))
	// No agent runs that knows the end of n1's log.
	if d.Forced || len(d.Survivors) != 2 || d.UnsentBytes != nil || !strings.Contains(d.UnsentUnknown, "no reachable agent") {
		t.Errorf("event %+v", d)
	}
	// The survivors still replicate to each other.
	l.Exec("n2", `INSERT INTO account VALUES (9001, 'n2', 1)`)
	l.Must(l.Mesh.WaitCaughtUp(t.Context(), "n2", "n3"))
	if l.rows("n2") != l.rows("n3") {
		t.Error("the survivors differ")
	}
	var again droppedDoc
	l.ok(&again, "drop", "n1", "--yes")
	if len(again.Removed) != 0 || again.Event != "" {
		t.Errorf("again: %+v", again)
	}
}

// Without a verified recovery drop needs --force, and reports what is lost.
func TestDropUnverified(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, 18)
	l.fill()
	l.Exec("n2", `CREATE PUBLICATION healer FOR TABLE account`)
	l.Exec("n2", `SELECT pg_create_logical_replication_slot('spock_app_recovery_n2_n3', 'pgoutput')`)
	l.Exec("n3", `ALTER SUBSCRIPTION sub_n3_from_n1 DISABLE`)
	for range 3 {
		l.Exec("n1", `INSERT INTO account SELECT coalesce(max(id), 0) + 1, 'n1', 1 FROM account`)
	}
	l.Must(l.Mesh.WaitCaughtUp(t.Context(), "n1", "n2"))
	l.Exec("n3", `ALTER SUBSCRIPTION sub_n3_from_n1 SET (slot_name = NONE)`) // it must not catch up
	l.lose()
	l.fails("n3 is missing", "drop", "n1", "--yes")
	if l.left("n2") == 0 {
		t.Fatal("a refused drop has removed something")
	}
	var d droppedDoc
	l.ok(&d, "drop", "n1", "--yes", "--force")
	if d.Verified || len(d.Lost) != 1 || d.Lost[0].Node != "n3" || d.Lost[0].Transactions != 3 || d.Lost[0].Bytes <= 0 {
		t.Errorf("lost: %+v", d)
	}
	if got := l.event(events.NodeDropped); !strings.Contains(string(got.Data), `"forced":true`) {
		t.Errorf("event %s", got.Data)
	}
	// One of three nodes is no majority.
	l.Must(l.Mesh.Kill(t.Context(), "n3"))
	l.fails("needs a majority", "drop", "n1", "--yes", "--force")
}

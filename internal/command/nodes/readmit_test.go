package nodes_test

import (
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// The part of readmit's JSON that this test reads.
type readmittedDoc struct {
	FencedOff  []string `json:"fenced_off_on"`
	Evidence   []struct{ Holds bool }
	Needless   bool
	Readmitted bool
}

// n1 was fenced off before any agent had read its identity, and is back.
func TestReadmit(t *testing.T) {
	t.Parallel()
	l := newLab(t, 18)
	ctx := t.Context()
	l.fill()
	e := l.engine()
	obs := e.ObserveAll(ctx)
	l.Must(l.Mesh.Kill(ctx, "n1"))
	for _, n := range []string{"n2", "n3"} {
		state, _ := obs.Node(n)
		sub, _ := state.From("n1")
		_, err := e.Fence(ctx, n, sub, topology.Identity{})
		l.Must(err)
	}
	l.fails("start the server first", "readmit", "n1", "--yes")
	n1 := l.Mesh.Node("n1")
	l.Must(n1.Start(ctx))
	var d readmittedDoc
	l.ok(&d, "readmit", "n1")
	if !d.Needless || d.Readmitted || len(d.FencedOff) != 2 || len(d.Evidence) != 4 {
		t.Errorf("it is not proven by what the others have of it: %+v", d)
	}

	// Without commit timestamps there is no proof, and an operator has to confirm it.
	for _, track := range []string{"off", "on"} {
		l.Must(n1.Stop(ctx, localpg.Fast))
		n1.SetConf("track_commit_timestamp", track)
		l.Must(n1.Start(ctx))
	}
	named := `SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:fence:%:` +
		l.Text("n1", `SELECT system_identifier::text FROM pg_control_system()`) + `:1'`
	if code, _, say := l.run(ctx, "n2\n", "readmit", "n1"); code != 1 || !strings.Contains(say, "do not reach back that far") ||
		!strings.Contains(say, "the risk: ") || pgtest.Value[int64](l.Lab, "n2", named) != 0 {
		t.Fatalf("the wrong name: exit code %d\n%s", code, say)
	}
	if code, out, say := l.run(ctx, "n1\n", "readmit", "n1"); code != 0 || !strings.Contains(out, "is accepted as the same server that was lost") {
		t.Fatalf("exit code %d\n%s%s", code, out, say)
	}
	for _, n := range []string{"n2", "n3"} {
		if pgtest.Value[int64](l.Lab, n, named) != 1 {
			t.Errorf("the fence on %s does not name the server", n)
		}
	}
	l.ok(&d, "readmit", "n1", "--yes")
	if len(d.FencedOff) != 0 {
		t.Errorf("again: %+v", d)
	}

	// Where a slot is gone, all rows are compared.
	l.Exec("n1", `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name LIKE '%n2_from_n1'`)
	l.Exec("n1", `INSERT INTO account VALUES (80001, 'unsent', 1)`)
	var again reunitedDoc
	l.ok(&again, "readmit", "n1", "--yes")
	if !again.Reunited.Verified || again.Reunited.Repaired["n2"].Added != 1 || again.Reunited.Repaired["n1"].Added != 0 {
		t.Errorf("with a slot gone: %+v", again)
	}
	l.equal()
}

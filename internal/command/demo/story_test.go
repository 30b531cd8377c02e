package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"healer/config"
	"healer/events"
	"healer/events/eventstest"
	"healer/internal/command/demo/show"
	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// TestDemo runs the whole demo with real agents and a small gap, and then plays with the cluster that it keeps.
func TestDemo(t *testing.T) {
	pgtest.NeedsServers(t)
	t.Parallel()
	program := filepath.Join(t.TempDir(), "healer")
	if err := agenttest.Build(program); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	o := Defaults()
	o.Rows, o.Major, o.Keep = 500, pgtest.Major(t), true
	o.onEvent = func(e events.Event) { eventstest.Check(t, e) }
	var s streamsOf
	var user player
	played := make(chan error, 1)
	go func() {
		defer cancel()
		played <- user.play(ctx, &s.err)
	}()
	report, err := s.run(ctx, t, program, o)
	cancel()
	if err := errors.Join(err, <-played); err != nil {
		t.Fatalf("%v\n%s", err, &s.err)
	}
	if err := user.nodes[0].refuses(t.Context()); err != nil {
		t.Errorf("the server that the user has started was left behind: %v", err)
	}
	var printed Report
	if err := json.NewDecoder(bytes.NewReader(s.out.Bytes())).Decode(&printed); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(report, printed); diff != "" {
		t.Errorf("the JSON is not the report:\n%s", diff)
	}
	r := report
	if !r.Converged || !r.Rejoined || r.RowsDiffering != 0 || r.RowsCompared < 500 || r.TablesCompared != 3 {
		t.Errorf("not converged: %+v", r)
	}
	if r.FailedNode != "n1" || r.Source != "n2" || len(r.Laggards) != 1 || r.Laggards["n3"] == 0 || r.TransactionsRecovered < r.Laggards["n3"] {
		t.Errorf("n2 heals n3: %+v", r)
	}
	// The demo has looked itself: before the kill, and again before the killed node could send anything.
	story := regexp.MustCompile(`(?s)rows in (\d+) transactions are missing on n3\n.*KILL n1.*n3 has the rows that it lacked\n.*n1 runs again`)
	if told := story.FindStringSubmatch(s.err.String()); told == nil {
		t.Errorf("n3 has not lacked the gap, and got it while n1 was down:\n%s", &s.err)
	} else if gap, _ := strconv.ParseInt(told[1], 10, 64); gap == 0 || r.Laggards["n3"] < gap {
		t.Errorf("the gap has %d transactions, and the agents say that n3 lacked %d", gap, r.Laggards["n3"])
	}
	// Changes to rows that the laggard lacks wait for the replay, so there may be nothing to repair.
	if r.RowsTouched == 0 || r.RowsTouched < r.RowsRepaired {
		t.Errorf("%d of %d touched rows were repaired", r.RowsRepaired, r.RowsTouched)
	}
	// These are times of arrival, whose order is not guaranteed.
	if r.DetectedAfterMS <= 0 || r.VerifiedAfterMS <= 0 || r.RejoinedAfterMS <= 0 {
		t.Errorf("times: %+v\n%s", r, &s.err)
	}
	for _, n := range o.survivors() {
		if r.WritesDuringRecovery[n] == 0 {
			t.Errorf("%s was not written during the recovery", n)
		}
	}
	for _, k := range []events.Kind{
		events.NodeFailed, events.RecoveryPlanned, events.RecoveryStarted, events.RecoveryStep,
		events.RecoveryVerified, events.NodeReturned, events.NodeRejoined,
	} {
		if r.Events[k] == 0 {
			t.Errorf("no event %s: %v", k, r.Events)
		}
	}
	if r.Events[events.NodeFailed] != 1 || r.Events[events.RecoveryVerified] != 1 || r.Events[events.NodeRejoined] != 1 {
		t.Errorf("the same event of three agents must count once: %v\n%s", r.Events, &s.err)
	}
}

func TestViewKeepsItsSession(t *testing.T) {
	t.Parallel()
	s := pgtest.Server(t, localpg.ServerOptions{Name: "n1"})
	r := &run{opts: Defaults(), view: show.NewPlain(io.Discard), lives: map[string]show.Life{}}
	observer, err := s.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer observer.Close(t.Context())
	var pids [3]int
	for i := range pids {
		r.showProgress(t.Context(), s)
		const sql = `select pid from pg_stat_activity where query = $1`
		if err := observer.QueryRow(t.Context(), sql, progressSQL).Scan(&pids[i]); err != nil || pids[i] != pids[0] {
			t.Fatalf("the sessions of the polls are %v: %v", pids, err)
		}
	}
}

// TestDemoWithQuorum: the killed node's last links are cut under a client, and the survivors have all that it was told.
func TestDemoWithQuorum(t *testing.T) {
	pgtest.NeedsServers(t)
	pgtest.Exhaustive(t)
	program := filepath.Join(t.TempDir(), "healer")
	if err := agenttest.Build(program); err != nil {
		t.Fatal(err)
	}
	o := Defaults()
	o.Rows, o.Major, o.Commit = 500, pgtest.Major(t), config.CommitQuorum
	r, s, err := runWith(t, t.Context(), program, o)
	if err != nil {
		t.Fatalf("%v\n%s", err, &s.err)
	}
	if c := r.Commits; c.Acknowledged < leastSignUps || c.Present != c.Acknowledged {
		t.Error(c)
	}
}

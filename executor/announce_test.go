package executor

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/events"
	"healer/planner"
	"healer/topology"
)

// TestEventsStaySmall: even with the largest possible conflicts, whose keys are six times
// as long in JSON, an event is small enough for any broker.
func TestEventsStaySmall(t *testing.T) {
	name := func(i int) string { return fmt.Sprintf("%063d", i) }
	var log topology.ConflictLog
	at := time.Date(2026, 1, 2, 3, 4, 5, 678901000, time.UTC)
	for i := range 2 * topology.ListedConflicts {
		// rescue reports at most this much of a key.
		key := map[string]string{name(1): strings.Repeat("\x01", 256)}
		log.Add(topology.RowConflict{
			Kind: "constraint_violated", Table: name(i) + "." + name(i), Key: key, OtherKey: key, Node: strings.Repeat("n", 32),
			Remote: topology.RowWrite{Node: strings.Repeat("n", 32), At: at}, Local: &topology.RowWrite{Node: strings.Repeat("n", 32), At: at},
			LSN: 1 << 63, Constraint: name(i), Action: topology.ActionStopped,
		})
	}
	got := eventConflicts(log)
	if got.Total != 2*topology.ListedConflicts || len(got.Counts) != maxEventCounts || len(got.First) != maxEventRows {
		t.Fatalf("the event has %d conflicts with %d counts and %d rows", got.Total, len(got.Counts), len(got.First))
	}
	b, err := json.Marshal(events.Failed{Error: clip(strings.Repeat("\x01", 10_000)), Hint: strings.Repeat("h", 200), Conflicts: got})
	if err != nil {
		t.Fatal(err)
	}
	if len(b) >= 60<<10 {
		t.Errorf("the event has %d bytes", len(b))
	}
	if eventConflicts(topology.ConflictLog{}) != nil {
		t.Error("an event without conflicts has a summary of them")
	}
}

// The stream drops an event whose id it has. A node is fenced once in its life, but may be compared many times.
func TestEachComparisonIsAnEvent(t *testing.T) {
	for kind, want := range map[planner.StepKind]bool{planner.StepFence: false, planner.StepCompare: true} {
		var told board
		e := &Executor{cfg: Config{Agent: "n1", Publisher: &told}.complete()}
		for _, id := range []string{"first", "second"} {
			r := &run{Executor: e, id: id, log: e.cfg.Logger, initial: planner.Plan{ID: "plan", Cluster: "app", Kind: planner.Rejoin, Node: "n2"}}
			r.announceStep(StepOutcome{Step: planner.Step{ID: "step", Kind: kind}, State: StepDone})
		}
		if len(told.events) != 2 {
			t.Fatalf("%s: %d events of two runs", kind, len(told.events))
		}
		if differ := told.events[0].ID != told.events[1].ID; differ != want {
			t.Errorf("%s: the ids of two runs differ: %t, want %t", kind, differ, want)
		}
	}
}

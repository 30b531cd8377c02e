package history

import (
	"testing"
	"time"

	"healer/api"
	"healer/events"
	"healer/executor"
	"healer/planner"
	"healer/topology"
)

// The last recovery of any agent is shown as its journal says, with what only the lost node has.
// What happens after its end corrects how it ended, but nothing else.
func TestLastRecoveryOfAnotherAgent(t *testing.T) {
	t.Parallel()
	h := &History{Node: "n3", Starts: func() map[string]time.Time { return nil }}
	bytes, at := int64(12), time.Unix(9, 0)
	plan := planner.Plan{ID: "r1", Kind: planner.Recovery, Node: "n1", Unsent: topology.Unsent{UnsentBytes: &bytes}}
	for i, e := range []executor.Entry{
		{Event: executor.EntryBegin, Plan: &plan},
		{Event: executor.EntryStep, Step: &planner.Step{}, Figures: map[string]int64{executor.FigureTransactions: 7}},
		{Event: executor.EntryEnd, State: string(executor.Verified), Duration: time.Second},
	} {
		e.Seq, e.At, e.Run, e.Recovery, e.Agent = i+1, at, "a", "r1", "n2"
		h.journals.add(e)
		h.showEnd(e)
		if _, last := h.Shown(); (last != nil) != (e.Event == executor.EntryEnd) {
			t.Fatalf("after entry %s the last recovery is %+v", e.Event, last)
		}
	}
	left := []events.LeftOut{{Node: "n3", Why: "it does not read from n1", Remedy: "make a subscription"}}
	for name, c := range map[string]struct {
		recovery string
		left     []events.LeftOut
		state    string
	}{
		"a node is left out":  {"r1", left, api.RecoveryIncomplete},
		"no node is":          {"r1", nil, api.RecoveryVerified},
		"of another recovery": {"r2", left, api.RecoveryVerified},
	} {
		kind, data := events.RecoveryVerified, any(events.Verified{Node: "n1"})
		if c.left != nil {
			kind, data = events.RecoveryIncomplete, events.Incomplete{Verified: events.Verified{Node: "n1"}, LeftOut: c.left}
		}
		e, err := events.New(events.Fact{Cluster: "app", Kind: kind, Node: "n1", Recovery: c.recovery}, "n2", at, data)
		if err != nil {
			t.Fatal(err)
		}
		h.amend("r1", nil)
		h.correct(e)
		_, last := h.Shown()
		if last.State != c.state || (last.Error != "") != (c.state == api.RecoveryIncomplete) || (last.Hint != "") != (last.Error != "") {
			t.Errorf("%s: the recovery is %+v", name, last)
		}
		if last.Applied != 7 || *last.UnsentBytes != bytes || last.Duration != api.Duration(time.Second) || !last.Started.Equal(at) {
			t.Errorf("%s: the recovery is %+v, not as the journal says", name, last)
		}
	}
}

// The run of another agent is shown until it ends, or the process that runs it does.
func TestRunningRecoveryOfAnotherAgent(t *testing.T) {
	t.Parallel()
	at := time.Unix(9, 0)
	for name, c := range map[string]struct {
		kind    planner.Kind
		starts  map[string]time.Time
		ended   bool
		running bool
	}{
		"under way":           {planner.Recovery, map[string]time.Time{"n2": at.Add(-time.Second)}, false, true},
		"ended":               {planner.Recovery, map[string]time.Time{"n2": at.Add(-time.Second)}, true, false},
		"its agent is gone":   {planner.Recovery, nil, false, false},
		"its agent restarted": {planner.Recovery, map[string]time.Time{"n2": at.Add(time.Second)}, false, false},
		"a plan for links":    {planner.Link, map[string]time.Time{"n2": at.Add(-time.Second)}, false, false},
	} {
		h := &History{Node: "n3", Starts: func() map[string]time.Time { return c.starts }}
		h.journals.add(executor.Entry{Event: executor.EntryBegin, Seq: 1, At: at, Run: "a", Recovery: "r1", Agent: "n2", Plan: &planner.Plan{ID: "r1", Kind: c.kind, Node: "n1"}})
		if c.ended {
			h.journals.add(executor.Entry{Event: executor.EntryEnd, Seq: 2, At: at, Run: "a", Recovery: "r1", Agent: "n2", State: string(executor.Verified)})
		}
		current, _ := h.Shown()
		if (current != nil) != c.running || c.running && (current.ID != "r1" || current.Node != "n1" || current.State != api.RecoveryRunning) {
			t.Errorf("%s: the running recovery is %+v", name, current)
		}
	}
}

package schemachange_test

import (
	"testing"

	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/topology"
)

func TestAwaited(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		state                      planner.State
		answers, read, maintenance bool
		want                       bool
	}{
		"follows":               {state: planner.StateUp, answers: true, read: true},
		"is not read yet":       {state: planner.StateUp, answers: true, want: true},
		"is not judged yet":     {answers: true, want: true},
		"has no agent just now": {state: planner.StateLeft, answers: true, want: true},
		"was stopped":           {state: planner.StateLeft},
		"is held down":          {state: planner.StateFailed, answers: true},
		"is under maintenance":  {state: planner.StateLeft, answers: true, maintenance: true},
		"does not answer":       {state: planner.StateUp},
	} {
		w := planner.World{
			Lives:       []planner.Life{{Node: "n2", State: c.state}},
			Observation: topology.Observation{Nodes: []topology.NodeState{{Name: "n2", Reachable: c.answers, Subscriptions: make([]topology.Subscription, 1)}}},
		}
		q := agreed.Question{Now: map[string]agreed.Reading{}}
		if c.read {
			q.Now["n2"] = agreed.Reading{Schema: &catalog.Snapshot{}}
		}
		if c.maintenance {
			w.Orders.Policy.Maintenance = []string{"n2"}
		}
		if got := schemachange.Awaited(w, q); got != c.want {
			t.Errorf("a node that %s: %t", name, got)
		}
	}
}

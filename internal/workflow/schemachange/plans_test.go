package schemachange_test

import (
	"slices"
	"testing"

	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/postgres/mark"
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

func TestFollowers(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		primary, origin         string
		targets, marked, wanted []string
	}{
		"lack a change":               {primary: "n1", origin: "n1", targets: []string{"n3"}, wanted: []string{"n3"}},
		"lack rows":                   {primary: "n1", origin: "n1", marked: []string{"n2", "n3"}, wanted: []string{"n2", "n3"}},
		"the primary lacks rows":      {primary: "n2", origin: "n1", marked: []string{"n2", "n3"}},
		"the primary lacks a change":  {primary: "n2", origin: "n1", targets: []string{"n2", "n3"}},
		"the change is another one's": {primary: "n2", origin: "n1", targets: []string{"n3"}},
		"all nodes write":             {origin: "n1", marked: []string{"n3"}},
	} {
		q := agreed.Question{Primary: c.primary, Sound: []string{"n1", "n2", "n3"}, Now: map[string]agreed.Reading{}}
		p := schemachange.Planned{Work: agreed.Work{Origin: c.origin}}
		for _, node := range q.Sound {
			r := agreed.Reading{Schema: &catalog.Snapshot{}}
			if slices.Contains(c.marked, node) {
				r.Marks = []mark.Schema{{Peer: c.origin}}
			}
			if slices.Contains(c.targets, node) {
				p.Work.Targets = append(p.Work.Targets, agreed.TargetWork{Node: node})
			}
			q.Now[node] = r
		}
		if got := p.Followers(q); !slices.Equal(got, c.wanted) {
			t.Errorf("%s: got %v, want %v", name, got, c.wanted)
		}
	}
}

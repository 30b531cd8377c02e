package wait

import (
	"testing"

	"healer/internal/workflow/step"
	"healer/topology"
)

// The provider of a worker that never lasts is the only node that may have its slot.
func TestFeederOfAFailingWorker(t *testing.T) {
	t.Parallel()
	slot := func(kind topology.SlotKind) []topology.Slot { return []topology.Slot{{Name: "s", Kind: kind}} }
	known := topology.NodeState{Name: "n1", Reachable: true, Subscriptions: []topology.Subscription{{Name: "other", Provider: "n3", Slot: "o"}}}
	for name, c := range map[string]struct {
		reader topology.NodeState
		sub    topology.Subscription
		others []topology.NodeState
		want   string
	}{
		"known":              {sub: topology.Subscription{Slot: "s", Provider: "n3"}, want: "n3"},
		"one has the slot":   {others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotForeign)}, {Name: "n3", Reachable: true}}, want: "n2"},
		"two have it":        {others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotForeign)}, {Name: "n3", Reachable: true, Slots: slot(topology.SlotForeign)}}},
		"it serves another":  {others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotMesh)}, {Name: "n3", Reachable: true}}},
		"a lost node may":    {others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotForeign)}, {Name: "n3"}}},
		"the lost one feeds": {reader: known, others: []topology.NodeState{{Name: "n2", Reachable: true, Slots: slot(topology.SlotForeign)}, {Name: "n3"}}, want: "n2"},
		"only a lost node":   {others: []topology.NodeState{{Name: "n2", Reachable: true}, {Name: "n3"}}, want: "n3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if c.reader.Name == "" {
				c.reader = topology.NodeState{Name: "n1", Reachable: true}
			}
			if c.sub.Slot == "" {
				c.sub.Slot = "s"
			}
			r := New(nil, step.NewNodes(nil, step.Options{}, topology.Observation{Nodes: append([]topology.NodeState{c.reader}, c.others...)}), nil)
			if got := r.guessProvider(c.reader, c.sub); got != c.want {
				t.Errorf("it reads from %q, want %q", got, c.want)
			}
		})
	}
}

package health

import (
	"testing"

	"healer/topology"
)

func TestUnreadSlots(t *testing.T) {
	t.Parallel()
	old := topology.Slot{Name: "old", Kind: topology.SlotForeign}
	reads := func(provider string) topology.NodeState {
		return topology.NodeState{Reachable: true, Subscriptions: []topology.Subscription{{Provider: "n1", Slot: "new"}, {Provider: provider, Slot: "old"}}}
	}
	for name, c := range map[string]struct {
		slot topology.Slot
		peer topology.NodeState
		want int
	}{
		"the same name on another provider": {old, reads("n3"), 1},
		"of a replaced server":              {topology.Slot{Kind: topology.SlotMesh}, reads("n3"), 1},
		"of a disabled subscription":        {old, reads("n1"), 0},
		"of an unknown provider":            {old, reads(""), 0},
		"perhaps of a node that is down":    {old, topology.NodeState{}, 0},
		"read from outside":                 {topology.Slot{Kind: topology.SlotForeign, Active: true}, reads("n3"), 0},
		"a recovery slot":                   {topology.Slot{Kind: topology.SlotRecovery}, reads("n3"), 0},
	} {
		n := topology.NodeState{Name: "n1", Reachable: true, Slots: []topology.Slot{c.slot}}
		if got := unreadSlots(observed(n, c.peer), n); len(got) != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestRecoverySlotForANodeThatTheFileLacks(t *testing.T) {
	t.Parallel()
	n := topology.NodeState{Name: "n1", Reachable: true, Slots: []topology.Slot{{Name: topology.RecoverySlotName("app", "n1", "n4"), Kind: topology.SlotForeign}}}
	if got := unreadSlots(Facts{}, n); len(got) != 1 {
		t.Errorf("n4 was dropped, but the findings are %v", got)
	}
	n.Subscriptions = []topology.Subscription{{Name: "from_n4"}}
	if got := unreadSlots(Facts{}, n); len(got) != 0 {
		t.Errorf("n4 was added, but the findings are %v", got)
	}
}

func observed(nodes ...topology.NodeState) (f Facts) {
	f.Observation.Nodes = nodes
	return f
}

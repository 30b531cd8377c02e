package planner_test

import (
	"testing"
	"time"

	"healer/planner"
	"healer/topology"
)

// upgradedWorld has n1 back from pg_upgrade, and a maintenance that has just ended.
func upgradedWorld() planner.World {
	w := planner.World{Self: "n2", Agents: []string{"n2"}, Lives: []planner.Life{{Node: "n1", State: planner.StateUp}, {Node: "n2", State: planner.StateUp}}}
	w.Orders = planner.Orders{Policy: planner.Policy{Mode: planner.ModeAuto}, MaintainedUntil: map[string]time.Time{"n1": time.UnixMicro(30)}}
	w.Memory = map[string]topology.Memory{"n1": {
		Identity: topology.Identity{SystemID: 1, Timeline: 2, StartedAt: 10}, Flushed: 110, Applied: map[string]topology.Applied{"n2": {Subscription: 7, LSN: 100}},
	}}
	w.Observation.Nodes = []topology.NodeState{
		{
			Name: "n1", Reachable: true, Version: 180000, Flushed: 300, Identity: topology.Identity{SystemID: 9, Timeline: 1, StartedAt: 20},
			Subscriptions: []topology.Subscription{{Provider: "n2", Enabled: true}}, Slots: []topology.Slot{{Name: "s", Restart: 200, Confirmed: 200, WALStatus: "reserved"}},
		},
		{Name: "n2", Reachable: true, Subscriptions: []topology.Subscription{{ID: 7, Provider: "n1", Enabled: true, Slot: "s", Progress: 100}}},
	}
	return w
}

func TestOnlyAnAnnouncedUpgradeIsAccepted(t *testing.T) {
	t.Parallel()
	w := upgradedWorld()
	if d := planner.Decide(w); len(d.Chores.Upgraded) != 1 || len(d.Cases) > 0 {
		t.Errorf("an upgrade: %+v", d)
	}
	w.Observation.Nodes[0].Proven = w.Observation.Nodes[0].Identity
	if w.Replaced("n1") {
		t.Error("the mark does not count")
	}
	for name, spoil := range map[string]func(*topology.NodeState){
		"started after the maintenance": func(n *topology.NodeState) { n.Identity.StartedAt = 40 },
		"without slots":                 func(n *topology.NodeState) { n.Slots = nil },
		"without subscriptions":         func(n *topology.NodeState) { n.Subscriptions = nil },
		"with a log of its own":         func(n *topology.NodeState) { n.Slots[0].Restart = 50 },
		"of version 16":                 func(n *topology.NodeState) { n.Version = 160000 },
		"the old server again": func(n *topology.NodeState) {
			n.Slots[0].Restart, n.Proven = 50, topology.Identity{SystemID: 9, Timeline: 1, StartedAt: 5}
		},
	} {
		w := upgradedWorld()
		spoil(&w.Observation.Nodes[0])
		if d := planner.Decide(w); len(d.Chores.Upgraded) > 0 || len(d.Cases) != 1 {
			t.Errorf("%s: %+v", name, d)
		}
	}
}

// The agent that accepts the new server and the one that fences off the old one need not have seen each other's marks.
func TestAFenceAgainstTheOldServerIsRenamedAfterwards(t *testing.T) {
	t.Parallel()
	for against, want := range map[uint64]int{1: 1, 9: 0, 12: 0} {
		w := upgradedWorld()
		n1, n2 := &w.Observation.Nodes[0], &w.Observation.Nodes[1]
		n1.Proven, n2.Subscriptions[0].Enabled = n1.Identity, false
		n2.Fences = []topology.Fence{{Origin: "n1", Identity: topology.Identity{SystemID: against, Timeline: 1}}}
		if got := planner.Decide(w).Chores.Upgraded; len(got) != want {
			t.Errorf("a fence against server %d: %v are accepted", against, got)
		}
	}
}

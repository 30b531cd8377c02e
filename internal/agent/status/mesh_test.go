package status

import (
	"testing"
	"time"

	"healer/internal/agent/observe"
	"healer/topology"
)

// A node that has applied nothing yet lacks what lies behind its slot, and not the whole log.
func TestLagWithoutProgress(t *testing.T) {
	const slot, end = 27 << 20, 28 << 20
	obs := topology.Observation{Nodes: []topology.NodeState{
		{Name: "n1", Reachable: true, Flushed: end, Slots: []topology.Slot{{Kind: topology.SlotMesh, To: "n3", Confirmed: slot}}},
		{Name: "n2", Reachable: true, Subscriptions: []topology.Subscription{{Provider: "n1", Progress: end}}},
		{Name: "n3", Reachable: true, Subscriptions: []topology.Subscription{{Provider: "n1"}}},
	}}
	behind := observe.NewLags()
	for _, origin := range []topology.NodeState{obs.Nodes[0], {Name: "n1"}} {
		obs.Nodes[0] = origin
		behind.Record(obs, time.Now())
		if got := progressOf(obs, behind)[1]; got.Missing != end-slot {
			t.Errorf("n1 readable: %v: got %+v", origin.Reachable, got)
		}
	}
}

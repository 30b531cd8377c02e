package rejoin

import (
	"testing"

	"healer/topology"
)

func TestTailMarksWaitForNoRebuild(t *testing.T) {
	for reason, want := range map[string]bool{"": false, topology.BarReadmit: false, topology.BarRebuild: true} {
		obs := topology.Observation{Nodes: []topology.NodeState{{Name: "n1"}, {Name: "n2"}, {Name: "n3"}}}
		if reason != "" {
			obs.Nodes[1].Bars = []topology.Bar{{Node: "n3", Reason: reason}}
		}
		if got := tailsPassed([]string{"n1", "n2"}, obs); got != want {
			t.Errorf("n3 was not compared, and has the bar %q: the marks may go: %t, want %t", reason, got, want)
		}
	}
}

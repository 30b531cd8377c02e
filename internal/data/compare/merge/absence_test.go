package merge

import (
	"testing"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/topology"
)

func TestOnlyAway(t *testing.T) {
	t.Parallel()
	server := topology.Identity{SystemID: 1, Timeline: 1}
	for name, c := range map[string]struct {
		change func(n1, n2 *topology.NodeState)
		want   topology.LSN
	}{
		"its slot is gone":       {func(_, _ *topology.NodeState) {}, 30},
		"the survivor is ahead":  {func(n1, _ *topology.NodeState) { n1.Slots[0].Confirmed = 10 }, 20},
		"its slot is there":      {func(_, n2 *topology.NodeState) { n2.Slots = []topology.Slot{{Name: "in"}} }, 0},
		"it feeds nobody":        {func(n1, _ *topology.NodeState) { n1.Slots = nil }, 0},
		"it is not fenced off":   {func(_, n2 *topology.NodeState) { n2.Fences = nil }, 0},
		"it is promoted":         {func(n1, _ *topology.NodeState) { n1.Identity.Timeline = 2 }, 0},
		"its log ends too early": {func(n1, _ *topology.NodeState) { n1.Flushed = 19 }, 0},
		"it was found restored":  {func(_, n2 *topology.NodeState) { n2.Bars = []topology.Bar{{Node: "n1", Reason: "behind_watermark"}} }, 0},
	} {
		n1 := topology.NodeState{
			Name: "n1", Identity: server, Flushed: 40, Slots: []topology.Slot{{Name: "out", Confirmed: 30}},
			Subscriptions: []topology.Subscription{{Provider: "n2", Slot: "in"}},
		}
		n2 := topology.NodeState{
			Name: "n2", Subscriptions: []topology.Subscription{{Provider: "n1", Slot: "out", Progress: 20}},
			Fences: []topology.Fence{{Origin: "n1", Identity: server}}, Bars: []topology.Bar{{Node: "n1", Reason: topology.BarReadmit}},
		}
		c.change(&n1, &n2)
		if got := onlyAway("n1", topology.Observation{Nodes: []topology.NodeState{n1, n2}}); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}

// Timestamps are not in the order of the log, and the survivors remember none of them.
func TestLedgerWithUnsent(t *testing.T) {
	t.Parallel()
	l := &ledger{node: "n1", read: 60, sent: times{floor: 55}, received: map[string]times{"n1": {at: []int64{10, 20, 30, 40, 70}, floor: 10}}}
	l.withUnsent([]time.Time{moment(40), moment(20)})
	for at, want := range map[int64]bool{5: true, 10: true, 20: false, 30: true, 40: false, 70: false} {
		if had, known := l.Had(conflict.Survivors, "n1", moment(at)); had != want || !known {
			t.Errorf("the commit at %d: had %t, known %t", at, had, known)
		}
	}
}

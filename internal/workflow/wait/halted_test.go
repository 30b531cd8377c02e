package wait

import (
	"testing"

	"healer/postgres/engine"
	"healer/topology"
)

// Spock's workers fail at missing rows, for which nothing is removed. While the node is getting its
// gap, or makes progress, the wait does not give up.
func TestWorkerThatMissesRowsWaitsForTheGap(t *testing.T) {
	t.Parallel()
	w := worker{"n3", "from_n2"}
	r := New(nil, nil, nil)
	at := func(lsn topology.LSN) *engine.Halted {
		return &engine.Halted{Node: w.node, Subscription: w.subscription, Engine: "spock", At: lsn}
	}
	// polls calls countPoll n times, and counts how often the subscription would be enabled.
	polls := func(n int) (enabled int) {
		for range n {
			if r.countPoll(w) {
				enabled++
			}
		}
		return enabled
	}
	r.SetReplaying("n3", true)
	if r.recordHalted(at(1)) || polls(2*maxPolls) != 0 || r.recordHalted(at(1)) {
		t.Error("it is enabled, or the wait ends, while n3 lacks the gap")
	}
	if in := r.blockedByRow([]worker{w, {"n2", "from_n3"}}); len(in) != 1 || in[0].node != "n2" {
		t.Errorf("rows are removed for %v, want only for n2", in)
	}
	r.SetReplaying("n3", false)
	if r.recordHalted(at(1)) || polls(2*maxPolls) != 1 {
		t.Error("with the gap it is not enabled once")
	}
	if r.recordHalted(at(2)) || polls(2*maxPolls) != 1 {
		t.Error("after some progress it is not enabled again")
	}
	if !r.recordHalted(at(2)) {
		t.Error("it makes no progress, and the wait does not end")
	}
}

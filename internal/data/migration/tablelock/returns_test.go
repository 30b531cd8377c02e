package tablelock

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"healer/topology"
)

func TestOnlyANodeThatHasJustReturnedIsWaitedFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r returns
		var up atomic.Bool
		go r.watch(t.Context(), func() topology.Observation {
			return topology.Observation{Nodes: []topology.NodeState{{Name: "n3", Reachable: up.Load()}}}
		})
		for i, step := range []struct{ up, want bool }{
			{true, false}, {false, false}, {true, true}, {false, false}, {true, true}, {true, false},
		} {
			up.Store(step.up)
			<-time.After(rejoinWithin * 2 / 3)
			if got := r.recent("n3"); got != step.want {
				t.Errorf("step %d: %v, want %v", i, got, step.want)
			}
		}
	})
}

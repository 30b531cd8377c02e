package member

import (
	"testing"

	"healer/planner"
	"healer/topology"
)

// A step is repeated after a crash, when a part of what the plan lists is gone already.
func TestRemoveSkipsASubscriptionThatIsGone(t *testing.T) {
	t.Parallel()
	on := topology.NodeState{Name: "n2", Subscriptions: []topology.Subscription{{ID: 7, Name: "from_n3"}}}
	gone := planner.Object{Node: "n2", Kind: planner.ObjectSubscription, Name: "from_n1"}
	if err := new(dropping).remove(t.Context(), on, gone); err != nil { // it has no engine, so any statement would panic
		t.Error(err)
	}
}

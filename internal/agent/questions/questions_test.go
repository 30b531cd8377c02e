package questions

import (
	"slices"
	"testing"

	"healer/api"
	"healer/internal/agent/schedule"
	"healer/topology"
)

// An agent that has just started knows nothing but what the servers say.
func TestMarksShowQuestions(t *testing.T) {
	t.Parallel()
	rows := func(key string, state topology.DuplicateState) topology.Duplicate {
		return topology.Duplicate{State: state, Keys: [2][]string{{key}, {"0"}}}
	}
	for name, c := range map[string]struct {
		node topology.NodeState
		want []string
	}{
		"a link is stopped": {topology.NodeState{Subscriptions: []topology.Subscription{{Progress: 10, Asked: 11}}}, []string{undecided}},
		"it has gone on":    {topology.NodeState{Subscriptions: []topology.Subscription{{Progress: 11, Asked: 11}}}, nil},
		"two questions": {
			topology.NodeState{Duplicates: []topology.Duplicate{rows("1", topology.DuplicateAsked), rows("1", topology.DuplicateAsked), rows("2", topology.DuplicateAsked)}},
			[]string{undecided, undecided},
		},
		"one is being answered": {
			topology.NodeState{Duplicates: []topology.Duplicate{rows("1", topology.DuplicateAsked), rows("1", topology.DuplicateMerging)}},
			[]string{string(topology.CauseDuplicateKey)},
		},
	} {
		got := Refusals(schedule.New("app", nil), topology.Observation{Nodes: []topology.NodeState{c.node}})
		if !slices.EqualFunc(got, c.want, func(r api.Refusal, reason string) bool { return r.Reason == reason && r.Wait == (reason != undecided) }) {
			t.Errorf("%s: %+v, want %v", name, got, c.want)
		}
	}
}

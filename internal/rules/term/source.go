package term

import (
	"slices"

	"healer/topology"
)

// Source chooses the one of the nodes whose rows count; empty if there is none. None of the nodes may be fenced, so
// a deposed primary among them has no tail left. Of equally good nodes, it prefers the primary.
func Source(obs topology.Observation, nodes []string, primary string, oneWriter bool) string {
	inOrder := func(node string) bool { return !Unverified(obs, node) }
	restored := func(node string) bool { return !WasBehind(obs, node) }
	merelyBehind := func(node string) bool { return !WasDeposed(obs, node) }

	ranks := []func(string) bool{inOrder, merelyBehind, restored}
	if oneWriter { // a restored node has followed that writer since, and may have confirmed its commits
		ranks = []func(string) bool{inOrder, restored, merelyBehind}
	}
	for _, fits := range ranks {
		fit := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return !fits(node) })
		if slices.Contains(fit, primary) {
			return primary
		}
		if len(fit) > 0 {
			return slices.Min(fit)
		}
	}
	return ""
}

package ledger

import (
	"fmt"
	"maps"
	"slices"

	"healer/chaos/check"
	"healer/chaos/history"
)

// Holders returns, in order, the nodes whose state has something, such as a row of the ledger, and the others.
func Holders[S any](states map[string]S, has func(S) bool) (have, lack []string) {
	for _, node := range slices.Sorted(maps.Keys(states)) {
		if has(states[node]) {
			have = append(have, node)
		} else {
			lack = append(lack, node)
		}
	}
	return have, lack
}

// Misplaced says how the ledgers contradict what a client was told, if they do. All nodes must have a transaction that
// was promised, none one that has failed, and all or none any other.
func (a Attempt) Misplaced(promised bool, have, lack []string) (checker, detail string) {
	switch {
	case promised && len(lack) > 0:
		return "acknowledged", fmt.Sprintf("was acknowledged, but is not on %v", lack)
	case a.Outcome == history.Failed && len(have) > 0:
		return "phantom", fmt.Sprintf("is on %v, although its client was told: %s", have, a.Error)
	case len(have) > 0 && len(lack) > 0:
		return "whole", fmt.Sprintf("is on %v but not on %v", have, lack)
	}
	return "", ""
}

// Violations returns the first ten details that a checker has found, and a further one that counts the rest.
func Violations(checker string, details []string) (all []check.Violation) {
	const shown = 10
	if len(details) > shown {
		details = append(details[:shown:shown], fmt.Sprintf("and %d more", len(details)-shown))
	}
	for _, detail := range details {
		all = append(all, check.Violation{Checker: checker, Detail: detail})
	}
	return all
}

package detector

import (
	"slices"
	"time"
)

// maxFailures is how many failures of a node are kept. With that many the
// hold-down has long reached its maximum.
const maxFailures = 32

// addFailure notes a failure of the node at now. When a partition ends, old reports arrive one by one, and each can turn the
// verdict. So a failure counts only if the members have had time to probe the node since the last one.
func (j *Judge) addFailure(n *node, now time.Time) {
	n.answered = false
	if last := len(n.failures) - 1; last >= 0 && now.Sub(n.failures[last]) < j.rules.RefuteWithin {
		return
	}
	n.failures = append(n.failures, now)
	if len(n.failures) > maxFailures {
		n.failures = slices.Clone(n.failures[len(n.failures)-maxFailures:])
	}
}

// trackStability updates the time since which the node has been answering without being accused, and forgets
// failures older than the flap window.
func (j *Judge) trackStability(n *node, t tally, now time.Time) {
	n.failures = slices.DeleteFunc(n.failures, func(at time.Time) bool { return now.Sub(at) > j.rules.FlapWindow })
	switch {
	case len(t.refuting) == 0 || j.suspicious(t):
		n.stableSince = time.Time{}
	case n.stableSince.IsZero():
		n.stableSince = now
	}
}

// holdDown returns how long the node must answer continuously before it may rejoin; zero unless it is flapping. The longest
// hold-down of any agent applies, because an agent that was down has missed failures.
func (j *Judge) holdDown(n *node, now time.Time) time.Duration {
	d := j.ownHoldDown(n)
	for _, r := range n.records {
		if r.Observer != j.self && j.fresh(r, now) {
			d = max(d, min(r.HoldDown, j.rules.HoldDownMax))
		}
	}
	return d
}

// ownHoldDown is the hold-down by this agent's own count. It doubles with each
// failure.
func (j *Judge) ownHoldDown(n *node) time.Duration {
	if len(n.failures) < j.rules.FlapAfter {
		return 0
	}
	d := j.rules.HoldDown
	for range len(n.failures) - j.rules.FlapAfter {
		d = 2 * d
		if d >= j.rules.HoldDownMax {
			break
		}
	}
	return min(d, j.rules.HoldDownMax)
}

// held reports whether the node must keep answering for longer before it may rejoin.
func (j *Judge) held(n *node, now time.Time) bool {
	d := j.holdDown(n, now)
	return d > 0 && (n.stableSince.IsZero() || now.Sub(n.stableSince) < d)
}

package planner

import "time"

// The back-off after a failed run. If a new plan may succeed, it is retried soon. If an operator has to act first, it is
// retried much later, in case the operator fixes the cause without telling Healer.
const (
	soonest     = 250 * time.Millisecond
	soonLimit   = 30 * time.Second
	laterFirst  = 10 * time.Second
	laterLimit  = 5 * time.Minute
	backoffBase = 2
)

// Attempts holds the back-off of failed plans, by plan ID.
type Attempts map[string]Attempt

// Attempt is the current back-off of a plan, and the earliest time for its next run.
type Attempt struct {
	Pause time.Duration
	Next  time.Time
}

// Due reports whether the plan may be run now.
func (a Attempts) Due(plan string, now time.Time) bool { return !now.Before(a[plan].Next) }

// Failing reports whether the last run of the plan did not succeed.
func (a Attempts) Failing(plan string) bool { return a[plan].Pause > 0 }

// stuck reports whether the plan is in a long back-off: it needs an operator, or has failed many times.
func (a Attempts) stuck(plan string, now time.Time) bool {
	return a[plan].Pause >= laterFirst && !a.Due(plan, now)
}

// Failed records that a run of the plan did not succeed.
func (a Attempts) Failed(plan string, soon bool, now time.Time) {
	first, limit := laterFirst, laterLimit
	if soon {
		first, limit = soonest, soonLimit
	}
	pause := min(max(a[plan].Pause*backoffBase, first), limit)
	a[plan] = Attempt{Pause: pause, Next: now.Add(pause)}
}

// Succeeded forgets the plan's failures.
func (a Attempts) Succeeded(plan string) { delete(a, plan) }

package executor

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/events"
	"healer/internal/codes"
	"healer/planner"
)

// leftOut returns the nodes that are not lost but that this run has not healed and compared: those that the final plan leaves
// out, and the laggards whose replay failed. If there are any, the recovery is not verified. The result is computed only once,
// so that the event, the journal and the outcome agree.
func (r *run) leftOut() []events.LeftOut {
	if r.left == nil {
		lost := r.cfg.Lost()
		r.left = slices.DeleteFunc(slices.Concat(r.plan.LeftOut, r.failed), func(l events.LeftOut) bool {
			return slices.Contains(lost, l.Node)
		})
		r.left = slices.Concat([]events.LeftOut{}, r.left)
	}
	return r.left
}

// failedLaggard describes the target of a failed step as a node that was left out.
func failedLaggard(o StepOutcome) events.LeftOut {
	l := events.LeftOut{
		Node: o.Step.Target, Reason: codeOf(o.Err), Why: text(o.Err), Remedy: hintOf(o.Err),
	}
	l.Remedy = cmp.Or(l.Remedy, "healer recovery show last")
	return l
}

// unrepaired lists the laggards as left out if the step verify has left rows to a later comparison.
func unrepaired(p planner.Plan, verify StepOutcome) (left []events.LeftOut) {
	if verify.Figures["unrepaired"] == 0 {
		return nil
	}
	for _, l := range p.Lanes {
		left = append(left, events.LeftOut{
			Node: l.Target, Reason: "rows_differ", Why: verify.Evidence,
			Remedy: "healer verify --repair --dry-run --between " + strings.Join(p.Survivors, ","),
		})
	}
	return left
}

// Unverified returns an error that names the nodes a recovery has left out; nil when there
// are none.
func Unverified(left []events.LeftOut) error {
	if len(left) == 0 {
		return nil
	}
	why := make([]string, len(left))
	for i, l := range left {
		why[i] = l.Node + " was left out of it: " + l.Why
	}
	return codes.New(left[0].Reason).On(left[0].Node).Remedy(left[0].Remedy).
		Errorf("the recovery is not complete on every node: %w", errors.New(strings.Join(why, "; ")))
}

// announceResult publishes the result of a recovery: recovery.verified, or recovery.incomplete if a node was left out. Results
// with the same values in what are published only once.
func (r *run) announceResult(data events.Verified, what ...string) {
	left := r.leftOut()
	if len(left) == 0 {
		r.publish(events.RecoveryVerified, data, what...)
		return
	}
	out, what := incomplete(data, r.plan, left, what)
	r.publish(events.RecoveryIncomplete, out, what...)
}

// Settled returns an event that corrects the last result of a recovery, when that result is out of date and the
// plan has nothing left to do. That happens if a node that was left out has since been lost or healed by
// another agent, or if a node that was lost then is back and it is unknown what it lacks. The transaction
// counts stay as reported, and the conflicts are not repeated.
func Settled(agent string, at time.Time, p planner.Plan, last events.Event) (events.Event, error) {
	var data events.Verified
	if err := json.Unmarshal(last.Data, &data); err != nil {
		return events.Event{}, fmt.Errorf("the final event for the recovery of failed node %s is built from its previous event, %s, which cannot be read (%w); "+
			"healer status has the current state", p.Node, last.ID, err)
	}
	data.Survivors, data.Watermark, data.Unsent = p.Survivors, p.Watermark, p.Unsent
	data.Remaining, data.Uncompared, data.Conflicts = nil, nil, nil
	what := []string{"settled", last.ID}
	if len(p.LeftOut) == 0 {
		return events.New(fact(p, events.RecoveryVerified, what...), agent, at, data)
	}
	out, what := incomplete(data, p, p.LeftOut, what)
	return events.New(fact(p, events.RecoveryIncomplete, what...), agent, at, out)
}

// incomplete adds the nodes that the recovery left out to the event's data, and to what, the key by which
// events are deduplicated.
func incomplete(data events.Verified, p planner.Plan, left []events.LeftOut, what []string) (events.Incomplete, []string) {
	data.Uncompared = uncompared(p)
	for _, l := range left {
		data.Remaining = append(data.Remaining, l.Node)
		what = append(what, "left out", l.Node, l.Reason)
	}
	return events.Incomplete{Verified: data, LeftOut: clipped(left)}, what
}

// clipped shortens the texts about nodes that were left out, so that they fit into an event.
func clipped(left []events.LeftOut) []events.LeftOut {
	out := slices.Clone(left)
	for i := range out {
		out[i].Why = clip(out[i].Why)
	}
	return out
}

package executor

import (
	"slices"

	"healer/events"
	"healer/planner"
	"healer/topology"
)

// onlyTakenOver reports whether a plan is for links that were not seen to stop, but that another run has taken over. Usually that
// is a rejoin which is still at work.
func onlyTakenOver(p planner.Plan) bool {
	stopped := slices.ContainsFunc(p.Links, func(f topology.Flow) bool { return !f.Since.IsZero() })
	return p.Kind == planner.Link && len(p.Links) > 0 && !stopped
}

// tentative reports whether the run may still turn out to be needless, and is therefore not published yet.
func (r *run) tentative() bool { return onlyTakenOver(r.initial) && !r.started.Load() }

// announceHealed publishes link.healed, unless another run had done all of the work, or this one has only delivered the
// backlog of a link that was not stopped.
func (r *run) announceHealed(o Outcome) {
	if onlyTakenOver(o.Plan) && sum(o.Steps, FigureConflicts)+sum(o.Steps, FigureRepaired) == 0 {
		return
	}
	for _, s := range o.Steps {
		if s.State != StepDone {
			continue
		}
		r.publish(events.LinkHealed, events.Healed{
			Links: append(topology.Flows{}, o.Plan.Links...), TransactionsApplied: sum(o.Steps, FigureTransactions), RowsRepaired: sum(o.Steps, FigureRepaired),
			Conflicts: eventConflicts(Conflicts(o.Steps)), DurationMS: o.Duration.Milliseconds(), Run: r.id,
		}, r.id)
		return
	}
}

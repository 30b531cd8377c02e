package executor

import (
	"slices"

	"healer/events"
	"healer/planner"
	"healer/topology"
)

// tentative reports whether the run may still turn out to be needless, and is therefore not published yet. That holds for links
// that nobody has seen to stop, but that are taken over: usually the run that took them, such as a rejoin, is still at work.
func (r *run) tentative() bool {
	links := r.initial.Links
	stopped := slices.ContainsFunc(links, func(f topology.Flow) bool { return !f.Since.IsZero() })
	return r.initial.Kind == planner.Link && len(links) > 0 && !stopped && !r.started.Load()
}

// announceHealed publishes link.healed, unless another run had done all of the work.
func (r *run) announceHealed(o Outcome) {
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

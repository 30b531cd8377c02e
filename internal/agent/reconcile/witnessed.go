package reconcile

import (
	"slices"

	"healer/internal/agent/observe"
	"healer/planner"
)

// witnessed has the nodes that this agent has seen in the mesh, and without a gap since. Whoever replays a gap reports
// the recovery, and a loss from before the agent's start is not reported again.
type witnessed map[string]bool

func (seen witnessed) note(w planner.World) {
	for _, n := range w.Observation.Nodes {
		if w.Readable() && observe.TakesPart(w, n.Name) {
			seen[n.Name] = true
		}
		for _, gap := range n.Gaps {
			delete(seen, gap.Origin)
		}
	}
}

// conclude sees to it that a recovery with nothing left to do has reported its true outcome, whoever has fenced the
// node. If there is no report, it returns a case that observes the survivors, and so makes one.
func (s *Scheduler) conclude(w planner.World, c planner.Case) planner.Case {
	p := c.Plan
	if !slices.ContainsFunc(p.Survivors, w.ComparisonPending) || len(p.LeftOut) > 0 {
		s.History.CorrectConclusion(p)
	}
	if s.History.Concluded(p.ID) || !w.Fenced(p.Node) {
		delete(s.witnessed, p.Node)
	}
	c.Run = s.witnessed[p.Node] && w.Notes.Attempts.Due(p.ID, w.Now)
	if c.Run {
		c.Plan.Steps = []planner.Step{{
			ID: planner.StepID(p.ID, planner.StepObserve, "", ""), Kind: planner.StepObserve,
			Before: "the subscriptions to the failed node are disabled", Then: "no surviving node lacks a transaction",
		}}
	}
	return c
}

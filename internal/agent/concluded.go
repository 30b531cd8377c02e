package agent

import (
	"encoding/json"
	"slices"
	"sync"
	"time"

	"healer/events"
	"healer/executor"
	"healer/planner"
)

// conclusions holds the last recovery.verified or recovery.incomplete event of each recovery, by recovery id.
type conclusions struct {
	mu   sync.Mutex
	last map[string]events.Event
}

// concluding publishes the events of this agent's runs, and notes their results, which the stream may bring much later.
type concluding struct {
	events.Publisher
	conclusions *conclusions
}

// Publish implements events.Publisher.
func (c concluding) Publish(e events.Event) error {
	c.conclusions.take(e)
	return c.Publisher.Publish(e)
}

func (c *conclusions) has(recovery string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.last[recovery]
	return known
}

// witnessed has the nodes that this agent has seen in the mesh, and without a gap since. Whoever replays a gap reports
// the recovery, and a loss from before the agent's start is not reported again.
type witnessed map[string]bool

func (seen witnessed) note(w planner.World) {
	for _, n := range w.Observation.Nodes {
		if w.Readable() && takesPart(w, n.Name) {
			seen[n.Name] = true
		}
		for _, gap := range n.Gaps {
			delete(seen, gap.Origin)
		}
	}
}

// conclude sees to it that a recovery with nothing left to do has reported its true outcome, whoever has fenced the
// node. If there is no report, it returns a case that observes the survivors, and so makes one.
func (s *scheduler) conclude(w planner.World, c planner.Case) planner.Case {
	p := c.Plan
	if !slices.ContainsFunc(p.Survivors, w.ComparisonPending) || len(p.LeftOut) > 0 {
		s.history.correctConclusion(p)
	}
	if s.history.conclusions.has(p.ID) || !w.Fenced(p.Node) {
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

// take remembers a recovery.verified or recovery.incomplete event as the latest result of its recovery. It ignores other events.
func (c *conclusions) take(e events.Event) {
	if e.Kind() != events.RecoveryVerified && e.Kind() != events.RecoveryIncomplete {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last == nil {
		c.last = map[string]events.Event{}
	}
	c.last[e.Recovery] = e
}

// outdated returns a recovery's last event if p, a plan with nothing left to do, shows that the event is no longer true:
//   - An incomplete recovery becomes verified once no node is left out. The exception is one that could not compare some rows,
//     because later plans do not show those.
//   - A verified recovery becomes incomplete if a running node has no subscription to the lost node. That node had been lost
//     too when the recovery ran.
func (c *conclusions) outdated(p planner.Plan) (last events.Event, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last, known := c.last[p.ID]
	var data events.Incomplete
	if !known || json.Unmarshal(last.Data, &data) != nil {
		return last, false
	}
	if last.Kind() == events.RecoveryVerified {
		return last, slices.ContainsFunc(p.LeftOut, func(l events.LeftOut) bool { return l.Reason == string(planner.LinkMissing) })
	}
	notCompared := slices.ContainsFunc(data.LeftOut, func(l events.LeftOut) bool { return l.Reason == string(planner.NotCompared) })
	return last, len(p.LeftOut) == 0 && !notCompared
}

// correctConclusion publishes the correct outcome of a recovery whose last event is outdated.
func (h *history) correctConclusion(p planner.Plan) {
	if last, ok := h.conclusions.outdated(p); ok {
		e, err := executor.Settled(h.node, time.Now(), p, last)
		h.reporter.publish(e, err)
		h.conclusions.take(e)
	}
}

// correct updates the outcome of the last recovery from an event. This is needed because the events of correctConclusion belong
// to no run, and so are in no journal.
func (h *history) correct(e events.Event) {
	if e.Kind() != events.RecoveryVerified && e.Kind() != events.RecoveryIncomplete {
		return
	}
	var data events.Incomplete
	if json.Unmarshal(e.Data, &data) == nil {
		h.amend(e.Recovery, executor.Unverified(data.LeftOut))
	}
}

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
	// fenced has the lost writers that this agent has fenced outside a recovery.
	fenced sync.Map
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

// ran notes a run that has done more than to look, and so publishes its own outcome. Its event may arrive much later.
func (c *conclusions) ran(node string, steps []executor.StepOutcome) {
	for _, s := range steps {
		if s.State == executor.StepDone && s.Step.Kind != planner.StepObserve {
			c.fenced.Delete(node)
		}
	}
}

// unreported reports, once, whether a recovery has nothing to do only because the role was quicker. Operators still
// expect its events.
func (c *conclusions) unreported(p planner.Plan) bool {
	if p.Kind != planner.Recovery {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_, fenced := c.fenced.LoadAndDelete(p.Node)
	_, reported := c.last[p.ID]
	return fenced && !reported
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
	if p.Kind != planner.Recovery {
		return
	}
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

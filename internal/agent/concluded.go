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

// conclusions are the last verified or incomplete events of recoveries, by recovery id.
type conclusions struct {
	mu   sync.Mutex
	last map[string]events.Event
}

// take records an event.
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

// outdated returns a recovery's last event if an empty plan shows that it is not true any more. An
// incomplete recovery is verified once no node is left out, unless rows could not be compared: no
// plan shows these any more. A verified one is incomplete if a node is alive that does not read
// from the lost one: it had been lost as well.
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

// correct shows the outcome of a recovery according to an event, if that is the last recovery: what
// correctConclusion publishes belongs to no run.
func (h *history) correct(e events.Event) {
	if e.Kind() != events.RecoveryVerified && e.Kind() != events.RecoveryIncomplete {
		return
	}
	var data events.Incomplete
	if json.Unmarshal(e.Data, &data) == nil {
		h.amend(e.Recovery, executor.Unverified(data.LeftOut))
	}
}

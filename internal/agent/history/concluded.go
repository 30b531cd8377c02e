package history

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

// Publish implements events.Publisher for this agent's runs. It notes their results, which the stream may bring much
// later.
func (h *History) Publish(e events.Event) error {
	h.conclusions.take(e)
	return h.Reporter.Publish(e)
}

// Concluded reports whether the outcome of a recovery has been published.
func (h *History) Concluded(recovery string) bool {
	c := &h.conclusions
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.last[recovery]
	return known
}

// take remembers a recovery.verified or recovery.incomplete event as the latest result of its recovery. It ignores
// other events.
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

// outdated returns a recovery's last event if p, a plan with nothing left to do, shows that the event is no longer
// true:
//   - An incomplete recovery becomes verified once no node is left out. The exception is one that could not compare
//     some rows, because later plans do not show those.
//   - A verified recovery becomes incomplete if a running node has no subscription to the lost node. That node had been
//     lost too when the recovery ran.
func (c *conclusions) outdated(p planner.Plan) (last events.Event, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last, known := c.last[p.ID]
	var data events.Incomplete
	if !known || json.Unmarshal(last.Data, &data) != nil {
		return last, false
	}
	if last.Kind() == events.RecoveryVerified {
		return last, slices.ContainsFunc(p.LeftOut, func(l events.LeftOut) bool {
			return l.Reason == string(planner.LinkMissing)
		})
	}
	notCompared := slices.ContainsFunc(data.LeftOut, func(l events.LeftOut) bool {
		return l.Reason == string(planner.NotCompared)
	})
	return last, len(p.LeftOut) == 0 && !notCompared
}

// CorrectConclusion publishes the correct outcome of a recovery whose last event is outdated.
func (h *History) CorrectConclusion(p planner.Plan) {
	if last, ok := h.conclusions.outdated(p); ok {
		e, err := executor.Settled(h.Node, time.Now(), p, last)
		h.Reporter.Send(e, err)
		h.conclusions.take(e)
	}
}

// correct updates the outcome of the last recovery from an event. This is needed because the events of
// correctConclusion belong to no run, and so are in no journal.
func (h *History) correct(e events.Event) {
	if e.Kind() != events.RecoveryVerified && e.Kind() != events.RecoveryIncomplete {
		return
	}
	var data events.Incomplete
	if json.Unmarshal(e.Data, &data) == nil {
		h.amend(e.Recovery, executor.Unverified(data.LeftOut))
	}
}

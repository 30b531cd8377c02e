package schedule

import (
	"cmp"
	"encoding/json"
	"path"
	"time"

	"healer/api"
	"healer/events"
	"healer/planner"
)

// Follow updates the table from an event of the stream. self is the name of this agent.
//
// Another agent may have inspected tables that this one has not, so its refusals and failures are shown here too. But an event
// does not prove who has published it, so it neither stops, delays nor releases a run of this agent, which finds out the same by
// running the plan once.
func (t *Table) Follow(e events.Event, self string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch e.Kind() {
	case events.RecoveryRefused:
		var d events.Refused
		if by := path.Base(e.Source); by != self && json.Unmarshal(e.Data, &d) == nil && OfNode(planner.Kind(d.Plan)) {
			t.dropReported(e.Subject)
			t.row(nodes, e.Recovery, e.Subject).reported = &api.Refusal{
				Subject: e.Subject, Reason: d.Reason, Node: d.Blocker, Why: d.Why, Remedy: d.Remedy, Wait: d.Wait, Recovery: e.Recovery, By: by,
			}
		}
	case events.RecoveryFailed:
		var d events.Failed
		if json.Unmarshal(e.Data, &d) == nil {
			t.failed(e, d, path.Base(e.Source) == self)
		}
	case events.RecoveryStarted, events.RecoveryVerified, events.RecoveryIncomplete:
		t.dropReported(e.Subject)
	case events.RecoveryAcknowledged:
		t.dropHeard(e.Subject)
	case events.NodeRejoined:
		t.dropReported(e.Subject)
		t.dropHeard(e.Subject)
	}
}

func (t *Table) failed(e events.Event, d events.Failed, own bool) {
	switch {
	case d.Plan == string(planner.Readmit) && t.needsChoice(d.Reason):
		t.row(nodes, e.Recovery, e.Subject).heard = &planner.Refusal{Reason: planner.Reason(d.Reason), Node: e.Subject, Remedy: d.Hint}
	case !OfNode(planner.Kind(d.Plan)) && !d.Retry:
		r := t.row(queueOf(planner.Kind(d.Plan)), e.Recovery, e.Subject)
		if last := r.failure(); !own || last == nil || last.Reason != planner.Reason(d.Reason) { // keep the first message: a later run may name fewer rows
			r.heard = &planner.Refusal{Reason: planner.Reason(d.Reason), Node: d.On, Why: d.Error, Remedy: d.Hint}
			r.heardAt = e.Time
		}
	}
}

// failure returns the failure to show for a plan, which is that of its last run on any agent; nil if there is none.
func (r *row) failure() *planner.Refusal { return cmp.Or(r.heard, r.stop) }

// lastTried returns when the plan was last due here, or has failed elsewhere.
func (r *row) lastTried() time.Time {
	if r.heardAt.After(r.attempt.Next) {
		return r.heardAt
	}
	return r.attempt.Next
}

// dropHeard forgets the failures that other agents have published for a node.
func (t *Table) dropHeard(node string) {
	for _, r := range t.ofNode(node) {
		r.heard = nil
	}
}

// dropReported forgets the refusals that other agents have published for a node.
func (t *Table) dropReported(node string) {
	for _, r := range t.ofNode(node) {
		r.reported = nil
	}
}

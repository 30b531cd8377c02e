package schedule

import (
	"encoding/json"
	"path"

	"healer/api"
	"healer/events"
	"healer/planner"
)

// Follow updates the table from an event of the stream. self is the name of this agent.
//
// Another agent may have inspected tables that this one has not, so its refusals are shown here too. A failure that needs an
// operator would also stop a run on this agent, so Follow takes over its stop and back-off. If an event is missed, this agent
// finds out the same by running the plan once.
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
		t.acknowledge(e.Subject)
	case events.NodeRejoined:
		t.dropReported(e.Subject)
		t.acknowledge(e.Subject)
	}
}

func (t *Table) failed(e events.Event, d events.Failed, own bool) {
	switch {
	case d.Plan == string(planner.Readmit):
		t.readmissionFailed(e.Recovery, e.Subject, d.Reason, d.Hint)
	case !OfNode(planner.Kind(d.Plan)) && !d.Retry:
		r := t.row(queueOf(planner.Kind(d.Plan)), e.Recovery, e.Subject)
		known := r.stop != nil && r.stop.Reason == planner.Reason(d.Reason)
		if !known {
			r.backOff(false, e.Time)
		}
		if !known || !own { // keep the first message: a later run may name fewer rows
			r.stop = &planner.Refusal{Reason: planner.Reason(d.Reason), Node: d.On, Why: d.Error, Remedy: d.Hint}
		}
	}
}

// dropReported forgets the refusals that other agents have published for a node.
func (t *Table) dropReported(node string) {
	for _, r := range t.ofNode(node) {
		r.reported = nil
	}
}

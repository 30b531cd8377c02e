// Package publish turns what an agent sees and does into events.
package publish

import (
	"cmp"
	"log/slog"
	"time"

	"healer/api"
	"healer/control"
	"healer/events"
	"healer/executor"
	"healer/internal/health/flow"
	"healer/keeper"
	"healer/planner"
	"healer/topology"
)

// Reporter publishes this agent's events, and counts them for the metrics.
type Reporter struct {
	Cluster string
	Node    string
	Log     *slog.Logger
	Bus     events.Publisher
	Tally   *api.Tally
}

// Report publishes an event with this agent as its source.
func (rep *Reporter) Report(f events.Fact, data any) {
	f.Cluster = rep.Cluster
	rep.Send(events.New(f, rep.Node, time.Now(), data))
}

// Send hands an event to the bus, or logs err. No caller waits for the delivery.
func (rep *Reporter) Send(e events.Event, err error) {
	if err == nil {
		err = rep.Publish(e)
	}
	if err != nil {
		rep.Log.Error("cannot make or publish an event; replication and recoveries go on",
			"kind", e.Kind(), "error", err)
	}
}

// Publish implements events.Publisher.
func (rep *Reporter) Publish(e events.Event) error {
	rep.Tally.Count(e)
	return rep.Bus.Publish(e)
}

// Refusal publishes why a plan does not run. If the plan only waits for approval, it publishes the plan too.
func (rep *Reporter) Refusal(p planner.Plan, r *planner.Refusal) {
	if r.Reason == planner.ModeAdvises {
		rep.Send(executor.Advised(rep.Node, time.Now(), p))
	}
	rep.Log.Warn("refused",
		"plan", p.Kind, "node", p.Node, "reason", r.Reason, "why", r.Why, "remedy", r.Remedy, "wait", r.Wait)
	rep.Send(executor.Refused(rep.Node, time.Now(), p, r))
}

// Saved publishes that a repair has saved the rows that it replaces.
func (rep *Reporter) Saved(r topology.Repair) {
	rep.Log.Info("saved a copy of rows before replacing them", "repair", r.ID, "work", r.Work, "directory", r.Directory)
	rep.Report(events.Fact{Kind: events.RepairSaved, Node: cmp.Or(r.Node, rep.Node), Detail: []string{r.ID}}, r)
}

// Held publishes that a repair is on hold.
func (rep *Reporter) Held(h topology.HeldRepair) {
	rep.Log.Warn("a repair of rows is on hold", "why", h.Why, "remedy", h.Remedy)
	rep.Report(events.Fact{
		Kind: events.RepairHeld, Node: cmp.Or(h.Node, rep.Node),
		Detail: []string{h.ID, h.Since.Format(time.RFC3339Nano)},
	}, h)
}

// Flow publishes that a link has stopped or works again. Every agent that can read both nodes does so, and the stream
// removes the duplicates.
func (rep *Reporter) Flow(c flow.Change) {
	f := c.Flow
	log := rep.Log.With("provider", f.Provider, "subscriber", f.Subscriber, "subscription", f.Subscription)
	fact := events.Fact{Kind: events.LinkRestored, Node: f.Subscriber, Detail: []string{f.Provider, c.At.String()}}
	if c.Restored {
		log.Info("replication link is working again")
	} else {
		log.Warn("replication link has stopped", "cause", f.Cause.Kind, "why", f.Cause.Detail, "remedy", f.Cause.Remedy)
		fact.Kind = events.LinkStalled
		fact.Detail = append(fact.Detail, string(f.Cause.Kind))
	}
	rep.Report(fact, f)
}

// Order publishes an operator's order. Every agent does so, but the event's id is derived from the time of the order,
// so the stream keeps only one.
func (rep *Reporter) Order(e control.Entry) {
	f := events.Fact{Node: e.Subject, Detail: []string{e.At.Format(time.RFC3339Nano), e.By}}
	switch e.Kind {
	case control.Maintenance:
		f.Kind = events.NodeMaintenance
	case control.Pause, control.QuorumWaiver:
		f.Kind = orderEvent(e.Kind, e.Ended)
	case control.Acknowledgement:
		p := control.PlanOf(e.Subject)
		f.Kind = events.RecoveryAcknowledged
		f.Node = p.Node
		f.Recovery = p.ID
	default:
		return // its plan has events of its own
	}
	rep.Report(f, orderData(e))
}

// Expired publishes that a pause or a quorum waiver has run out.
func (rep *Reporter) Expired(e control.Entry) {
	detail := []string{e.At.Format(time.RFC3339Nano), "expired"}
	rep.Report(events.Fact{Kind: orderEvent(e.Kind, true), Node: e.Subject, Detail: detail}, orderData(e))
}

// orderEvent returns the kind of event for the start or the end of a pause or a quorum waiver.
func orderEvent(kind control.Kind, ended bool) events.Kind {
	begins := events.ControlPaused
	ends := events.ControlResumed
	if kind == control.QuorumWaiver {
		begins = events.QuorumWaived
		ends = events.QuorumRequired
	}
	if ended {
		return ends
	}
	return begins
}

// Slot publishes an event about a slot. The keeper calls it.
func (rep *Reporter) Slot(e keeper.Event) {
	kinds := map[keeper.EventKind]events.Kind{
		keeper.Created: events.SlotCreated, keeper.AtRisk: events.SlotAtRisk,
	}
	kind, ok := kinds[e.Kind]
	if !ok {
		return
	}
	// The confirmed LSN distinguishes this slot from a later one with the same name.
	rep.Report(events.Fact{
		Kind: kind, Node: rep.Node, Detail: []string{e.Slot.Name, e.Slot.Confirmed.String()},
	}, events.Slot{Node: rep.Node, For: e.Peer, Slot: e.Slot, Why: e.Why})
}

// orderData converts an order to an event payload.
func orderData(e control.Entry) events.Said {
	return events.Said{
		Kind: string(e.Kind), Subject: e.Subject, At: e.At, Until: e.Until, By: e.By, Reason: e.Reason, Ended: e.Ended,
	}
}

package agent

import (
	"cmp"
	"time"

	"healer/api"
	"healer/control"
	"healer/detector"
	"healer/events"
	"healer/executor"
	"healer/internal/health/flow"
	"healer/keeper"
	"healer/planner"
	"healer/topology"
)

// reporter publishes this agent's events, and counts them for the metrics.
type reporter struct {
	*env
	bus   events.Publisher
	tally *api.Tally
}

// report publishes an event with this agent as its source.
func (rep *reporter) report(f events.Fact, data any) {
	e, err := events.New(f, rep.node, time.Now(), data)
	rep.publish(e, err)
}

// publish hands an event to the bus, or logs err. No caller waits for the delivery.
func (rep *reporter) publish(e events.Event, err error) {
	if err == nil {
		err = rep.Publish(e)
	}
	if err != nil {
		rep.log.Error("cannot make or publish an event; replication and recoveries go on", "kind", e.Kind(), "error", err)
	}
}

// Publish implements events.Publisher.
func (rep *reporter) Publish(e events.Event) error {
	rep.tally.Count(e)
	return rep.bus.Publish(e)
}

// publishRefusal publishes why a plan does not run. If the plan only waits for approval, it publishes the plan too.
func (rep *reporter) publishRefusal(p planner.Plan, r *planner.Refusal) {
	if r.Reason == planner.ModeAdvises {
		e, err := executor.Advised(rep.node, time.Now(), p)
		rep.publish(e, err)
	}
	rep.log.Warn("refused", "plan", p.Kind, "node", p.Node, "reason", r.Reason, "why", r.Why, "remedy", r.Remedy, "wait", r.Wait)
	e, err := executor.Refused(rep.node, time.Now(), p, r)
	rep.publish(e, err)
}

func (rep *reporter) reportSaved(r topology.Repair) {
	rep.log.Info("saved a copy of rows before replacing them", "repair", r.ID, "work", r.Work, "directory", r.Directory)
	rep.report(events.Fact{Cluster: rep.cfg.Cluster, Kind: events.RepairSaved, Node: cmp.Or(r.Node, rep.node), Detail: []string{r.ID}}, r)
}

func (rep *reporter) reportHeld(h topology.HeldRepair) {
	rep.log.Warn("a repair of rows is on hold", "why", h.Why, "remedy", h.Remedy)
	rep.report(events.Fact{Cluster: rep.cfg.Cluster, Kind: events.RepairHeld, Node: cmp.Or(h.Node, rep.node), Detail: []string{h.ID, h.Since.Format(time.RFC3339Nano)}}, h)
}

// reportFlow publishes that a link has stopped or works again. Every agent that can read both nodes does so, and the stream
// removes the duplicates.
func (rep *reporter) reportFlow(c flow.Change) {
	f := c.Flow
	log := rep.log.With("provider", f.Provider, "subscriber", f.Subscriber, "subscription", f.Subscription)
	fact := events.Fact{Cluster: rep.cfg.Cluster, Kind: events.LinkRestored, Node: f.Subscriber, Detail: []string{f.Provider, c.At.String()}}
	if c.Restored {
		log.Info("replication link is working again")
	} else {
		log.Warn("replication link has stopped", "cause", f.Cause.Kind, "why", f.Cause.Detail, "remedy", f.Cause.Remedy)
		fact.Kind, fact.Detail = events.LinkStalled, append(fact.Detail, string(f.Cause.Kind))
	}
	rep.report(fact, f)
}

// publishOrder publishes an operator's order. Every agent does so, but the event's id is derived from the time of the order, so
// the stream keeps only one.
func (rep *reporter) publishOrder(e control.Entry) {
	f := events.Fact{Cluster: rep.cfg.Cluster, Node: e.Subject, Detail: []string{e.At.Format(time.RFC3339Nano), e.By}}
	switch e.Kind {
	case control.Maintenance:
		f.Kind = events.NodeMaintenance
	case control.Pause, control.QuorumWaiver:
		f.Kind = orderEvent(e.Kind, e.Ended)
	case control.Acknowledgement:
		p := control.PlanOf(e.Subject)
		f.Kind, f.Node, f.Recovery = events.RecoveryAcknowledged, p.Node, p.ID
	default:
		return // its plan has events of its own
	}
	rep.report(f, orderData(e))
}

// orderEvent returns the kind of event for the start or the end of a pause or a quorum waiver.
func orderEvent(kind control.Kind, ended bool) events.Kind {
	begins, ends := events.ControlPaused, events.ControlResumed
	if kind == control.QuorumWaiver {
		begins, ends = events.QuorumWaived, events.QuorumRequired
	}
	if ended {
		return ends
	}
	return begins
}

// slotEvent publishes an event about a slot. The keeper calls it.
func (rep *reporter) slotEvent(e keeper.Event) {
	kinds := map[keeper.EventKind]events.Kind{
		keeper.Created: events.SlotCreated, keeper.AtRisk: events.SlotAtRisk,
	}
	kind, ok := kinds[e.Kind]
	if !ok {
		return
	}
	// The confirmed LSN distinguishes this slot from a later one with the same name.
	rep.report(events.Fact{
		Cluster: rep.cfg.Cluster, Kind: kind, Node: rep.node, Detail: []string{e.Slot.Name, e.Slot.Confirmed.String()},
	}, events.Slot{Node: rep.node, For: e.Peer, Slot: e.Slot, Why: e.Why})
}

// judged converts a verdict to an event payload.
func judged(v detector.Verdict) events.Judged {
	out := events.Judged{
		Node: v.Node, Life: string(v.Life), Reason: v.Reason, Condition: string(v.Condition),
		Abstained: v.Abstained, Maintained: v.Maintained, Unwatched: v.Unwatched, AgentSince: v.AgentSince,
		Incarnation: v.Incarnation, Episode: v.Episode, Identity: v.Identity,
		Failures: v.Failures, HoldDownMS: v.HoldDown.Milliseconds(), Held: v.Held,
		Evidence: make([]events.Witnessed, 0, len(v.Evidence)), At: v.At,
	}
	for _, f := range v.Findings {
		out.Findings = append(out.Findings, string(f))
	}
	for _, e := range v.Evidence {
		out.Evidence = append(out.Evidence, events.Witnessed{
			Observer: e.Observer, Kind: string(e.Kind), Condition: string(e.Condition), Detail: e.Detail,
			LastedMS: e.Lasted.Milliseconds(), AgeMS: e.Age.Milliseconds(),
		})
	}
	return out
}

// orderData converts an order to an event payload.
func orderData(e control.Entry) events.Said {
	return events.Said{
		Kind: string(e.Kind), Subject: e.Subject, At: e.At, Until: e.Until, By: e.By, Reason: e.Reason, Ended: e.Ended,
	}
}

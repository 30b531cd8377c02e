package planner

import (
	"cmp"
	"slices"
	"strings"

	"healer/topology"
)

// begin plans the first round of a relay, through the first suitable node in name order.
func (r relayer) begin(e linkEnds, cause topology.CauseKind) (RelayedLink, *Refusal) {
	if e.target.Engine != "" && cause != topology.CauseSlotLost {
		return RelayedLink{}, r.noRelay(e, "with "+e.target.Engine+", that is only supported after a lost slot")
	}
	if f, blocked := e.target.Blocked(); blocked {
		return RelayedLink{}, refuse(NodeNotReady, e.Subscriber, f.Remedy, "%s is not ready: %s (%s)", e.Subscriber, f.Detail, f.Code)
	}
	from, known := appliedUpTo(e.target, r.Memory[e.Provider])
	if slot, _ := slotFor(e.provider, e.target.sub, e.Subscriber); e.target.sub.Progress == 0 && slot.Confirmed != 0 {
		from, known = max(from, slot.Confirmed), true
	}
	if !known {
		return RelayedLink{}, r.noRelay(e, "the last LSN that "+e.Subscriber+" has applied is not known")
	}
	var whys []string
	wait := false
	for _, via := range r.Observation.Nodes {
		if via.Name == e.Provider || via.Name == e.Subscriber {
			continue
		}
		l, in := r.through(e, via)
		if flow, _ := r.Flows.Of(e.Provider, via.Name); in == nil && flow.State.Stopped() {
			in = &obstacle{reason: NodeNotReady, why: via.Name + " is not receiving them either"}
		}
		if in == nil {
			l.Begin, l.From, l.Carry, l.Try, l.End = cause, from, true, l.Renew || r.q.ByHand, r.q.ByHand
			return l, r.forbidden(e, via.Name)
		}
		whys, wait = append(whys, in.why), wait || in.reason == NodeNotReady
	}
	return RelayedLink{}, r.noRelay(e, cmp.Or(strings.Join(whys, "; "), "there is no third node")).wait(wait)
}

// through says how a link can be relayed through a node, or why it cannot. An obstacle that may be temporary
// has the reason NodeNotReady.
func (r relayer) through(e linkEnds, via topology.NodeState) (RelayedLink, *obstacle) {
	sub, reads, _ := subscriptionTo(via, e.Provider)
	source := survivor{NodeState: via, sub: sub}
	lane, in := route(e.Provider, source, e.target)
	lane.To = sub.Progress
	clone, _ := via.Slot(topology.SlotClone, e.Subscriber, e.Provider)
	l := RelayedLink{
		Provider: e.Provider, Lane: lane, Renew: e.slotGone(), Confirm: e.provider.Reachable && !e.provider.InRecovery,
		Owe: clone.RetainedBytes > maxUncompared,
	}
	back, _ := via.From(e.Subscriber)
	flow, _ := r.Flows.Of(e.Subscriber, via.Name)
	delivers := (back.Enabled || back.TakenOver()) && !back.Relayed() && !flow.State.Stopped()
	l.Follows = delivers || flow.Cause.Kind == topology.CauseDuplicateKey
	_, blocked := via.Blocked()
	switch {
	case !via.Reachable, via.InRecovery, blocked, r.Fenced(via.Name), r.Replaced(via.Name), r.unchecked(via.Name):
		l.Slot, l.Clone = "", ""
		in = &obstacle{reason: NodeNotReady, why: via.Name + " is not available now"}
	case reads && (linkEnds{Direction{e.Provider, via.Name}, e.provider, source}).slotGone():
		in = &obstacle{why: "the slot for " + via.Name + " on " + e.Provider + " is gone too"}
	case !reads, !sub.Enabled, sub.Relayed():
		in = &obstacle{reason: NodeNotReady, why: via.Name + " is not replicating from " + e.Provider}
	case sub.Skipped:
		in = &obstacle{why: via.Name + " has skipped one of the transactions"}
	case !slices.Equal(slices.Sorted(slices.Values(sub.Publications)), slices.Sorted(slices.Values(e.target.sub.Publications))):
		in = &obstacle{why: via.Name + " and " + e.Subscriber + " subscribe to different publications"}
	}
	return l, in
}

// fits reports whether the tables are known to be decodable on the node through which the link is relayed, and to exist on the
// subscriber.
func (r relayer) fits(e linkEnds, l RelayedLink) bool {
	obs, read := r.q.Inspected[e.Provider]
	if !read {
		r.out.Inspect = append(r.out.Inspect, e.Provider)
		return false
	}
	if l.To <= e.target.sub.Progress { // a node's published tables are read only if it has something to relay
		return true
	}
	via, _ := obs.Node(l.Source)
	target, _ := obs.Node(l.Target)
	switch _, in := route(e.Provider, survivor{NodeState: via}, survivor{NodeState: target}); {
	case in == nil:
		return true
	case in.reason == SchemaMismatch:
		r.out.Refused[e.Direction] = refuse(in.reason, in.node, in.remedy, "link %s cannot be relayed: %s", e.Direction, in.why)
	default:
		r.out.Refused[e.Direction] = r.noRelay(e, in.why)
	}
	return false
}

// forbidden refuses if the mode, a pause or maintenance does not allow the relay. Mode advise does not, because a relay is a
// long series of plans that cannot be approved one by one.
func (r relayer) forbidden(e linkEnds, via string) *Refusal {
	if r.q.ByHand {
		return nil
	}
	for _, node := range []string{e.Provider, e.Subscriber, via} {
		switch pol := r.Orders.For(node, r.Observation); {
		case slices.Contains(pol.Maintenance, node):
			return refuse(Maintained, node, "healer node maintenance "+node+" --end", "link %s is not repaired while %s is in maintenance", e.Direction, node).wait(true)
		case pol.Paused:
			return refuse(IsPaused, "", "healer resume", "link %s is not repaired while Healer is paused", e.Direction).wait(true)
		case pol.Mode == ModeAdvise:
			return refuse(ModeAdvises, "", "healer link heal --dry-run", "link %s is broken, and agents do not relay it through a third node in mode advise",
				e.Direction).wait(true)
		case pol.Mode != ModeAuto:
			return refuse(ModeObserves, "", "healer link heal --dry-run", "link %s is broken, and agents do not relay it through a third node in mode observe", e.Direction)
		}
	}
	return nil
}

func (r relayer) noRelay(e linkEnds, why string) *Refusal {
	const format = "cannot relay the transactions from %s to %s through a third node: %s"
	if !e.slotGone() {
		return refuse(NoRelay, e.Subscriber, "restore the network connection from "+e.Subscriber+" to "+e.Provider+
			": the subscription then catches up by itself",
			format, e.Provider, e.Subscriber, why)
	}
	node := endToReadmit(e, r.Observation)
	return refuse(NoRelay, node, "recreate the slots and reconcile the rows: healer node readmit "+node+" --dry-run", format, e.Provider, e.Subscriber, why)
}

// linksWithoutSlot lists the links from or to a node whose subscription tries to read from a slot that is gone.
func linksWithoutSlot(node string, obs topology.Observation) []linkEnds {
	return slices.DeleteFunc(linksOf(obs), func(e linkEnds) bool {
		return e.Provider != node && e.Subscriber != node || !e.target.sub.Enabled && !e.target.sub.Halted || !e.slotGone()
	})
}

// endToReadmit chooses which end of a link without a slot to readmit. A readmitted node gets new slots in both directions, so
// it picks the end that has more such links.
func endToReadmit(e linkEnds, obs topology.Observation) string {
	if len(linksWithoutSlot(e.Provider, obs)) > len(linksWithoutSlot(e.Subscriber, obs)) {
		return e.Provider
	}
	return e.Subscriber
}

// needsReadmission reports whether agents should readmit a node because one of its links has lost its slot and
// cannot be relayed.
func (w World) needsReadmission(node string) bool {
	if pol := w.Orders.Policy; !pol.HealLinks || !pol.Readmit || len(w.Flows.Stopped()) == 0 || !w.allTakePart() {
		return false
	}
	refused := w.Relaying(RelayRequest{}).Refused
	return slices.ContainsFunc(linksWithoutSlot(node, w.Observation), func(e linkEnds) bool {
		r := refused[e.Direction]
		if stop := w.Stopped[e.PlanID(w.Observation.Cluster)]; r == nil && stop.Reason == NoRelay {
			return endToReadmit(e, w.Observation) == node
		}
		return r != nil && r.Reason == NoRelay && !r.Wait && r.Node == node
	})
}

// checkLinkSlots returns why a node that is part of the mesh needs a readmission anyway; nil if all its links have their slots.
func checkLinkSlots(server topology.NodeState, obs topology.Observation) *Refusal {
	gone := linksWithoutSlot(server.Name, obs)
	if len(gone) == 0 {
		return nil
	}
	return checkSlot(server, gone[0].provider, gone[0].target.sub, gone[0].Subscriber)
}

// ProgressBeyondRelay returns, by provider, the flushed progress of a peer that this agent cannot reach because their link is
// relayed. It uses what the peer has confirmed to its slots on the reachable nodes. Without this, the peer's recovery slot
// would retain WAL for as long as the relay lasts. It returns false for any other peer, and during any recovery.
func (w World) ProgressBeyondRelay(peer string) (map[string]topology.LSN, bool) {
	own, _ := w.Observation.Node(w.Self)
	there, _ := w.Observation.Node(peer)
	troubled := func(node string) bool { return w.State(node) == StateFailed || w.Fenced(node) || w.Replaced(node) }
	if sub, _ := own.From(peer); !sub.Relayed() || there.Reachable || slices.ContainsFunc(w.Observation.Names(), troubled) {
		return nil, false
	}
	progress := map[string]topology.LSN{}
	for _, n := range w.Observation.Nodes {
		slot, _ := n.Slot(topology.SlotMesh, peer, "")
		progress[n.Name] = slot.Confirmed
	}
	return progress, true
}

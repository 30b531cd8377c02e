package planner

import (
	"cmp"
	"fmt"

	"healer/events"
	"healer/topology"
)

// The kinds of steps that only a relay has. In all its steps Node is the provider of a link, and Target the
// subscriber.
const (
	// StepConfirm: move the subscription's slot on the provider past the relayed transactions.
	StepConfirm StepKind = "confirm"
	// StepHandOver: enable the subscription, and disable it again unless it reaches its provider.
	StepHandOver StepKind = "hand_over"
)

// steps lists the steps of one round of a relay. Its links are replayed in parallel, and their rows are compared together.
func (r relayer) steps(p Plan) Plan {
	if len(p.Relays) == 0 {
		return r.withoutRound(p)
	}
	p.name(p.Relays[0].Direction())
	last := make([]string, len(p.Relays))
	for i, l := range p.Relays {
		last[i] = p.relaySteps(l)
		n, _ := r.Observation.Node(l.Target)
		sub, _ := n.From(l.Provider)
		sub.Takeover.Via, sub.Takeover.Cause = l.Source, cmp.Or(l.Begin, sub.Takeover.Cause)
		p.Links = append(p.Links, sub.RelayedFlow(l.Target))
	}
	var verified []string
	if len(p.Survivors) > 0 {
		verified = append(verified, p.add(StepVerify, "", "", last, "the transactions are relayed", "the rows that they touched are compared on all nodes"))
	}
	for i, l := range p.Relays {
		then := "the relay has ended if the subscription works; otherwise the starting LSN of the next batch is recorded"
		if l.End {
			then = "the subscription is enabled, and the relay's record and copied slot are removed"
		}
		p.add(StepRelease, l.Provider, l.Target, append([]string{last[i]}, verified...), "this batch of transactions is finished", then)
	}
	return p
}

// PlanID returns the plan ID of a relay's rounds in which this is the first link.
func (d Direction) PlanID(cluster string) string {
	return events.Hash(cluster, string(Relay), d.Provider, d.Subscriber)
}

func (p *Plan) name(d Direction) { p.ID, p.Node = d.PlanID(p.Cluster), d.Provider }

// relaySteps adds the steps of one link, and returns the id of the last.
func (p *Plan) relaySteps(l RelayedLink) string {
	var after []string
	before := "link " + l.Direction().String() + " is not delivering changes"
	add := func(needed bool, k StepKind, format string, args ...any) {
		if then := fmt.Sprintf(format, args...); needed {
			after, before = []string{p.add(k, l.Provider, l.Target, after, before, then)}, then
		}
	}
	add(true, StepFence, "the subscription of %s to %s is disabled, and recorded as relayed through %s", l.Target, l.Provider, l.Source)
	if !l.Carry {
		return after[0]
	}
	add(l.Renew, StepSlots, "a temporary slot on %s retains all WAL that %s has not received yet", l.Provider, l.Source)
	add(true, StepClone, "%s on %s is a copy of slot %s", l.Clone, l.Source, l.Slot)
	add(true, StepAdvance, "the copied slot is at the latest LSN known to precede the missing transactions")
	add(true, StepSubscribe, "%s has all transactions that %s has received from %s after LSN %s, each applied once and in order", l.Target, l.Source, l.Provider, l.From)
	add(l.Confirm, StepConfirm, "the subscription has a slot on %s that retains only the changes that were not relayed", l.Provider)
	add(l.Try, StepHandOver, "the subscription is enabled if it can connect to %s", l.Provider)
	return after[0]
}

// withoutRound plans to drop a clone on the agent's own node that is left from a relay which ended while the node was down.
func (r relayer) withoutRound(p Plan) Plan {
	own, _ := r.Observation.Node(r.Self)
	for _, e := range linksOf(r.Observation) {
		clone, left := own.Slot(topology.SlotClone, e.Subscriber, e.Provider)
		if left && !e.target.sub.TakenOver() && r.Orders.Policy.HealLinks && r.allTakePart() && r.forbidden(e, r.Self) == nil {
			p.name(e.Direction)
			p.Removes = []Object{{r.Self, ObjectSlot, clone.Name}}
			p.add(StepRemove, e.Provider, e.Subscriber, nil, "the link is not relayed", "no copied slot for the link is left on "+r.Self)
			break
		}
	}
	return p
}

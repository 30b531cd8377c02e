package planner

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/rules/partial"
	"healer/internal/rules/term"
	"healer/internal/rules/undelivered"
	"healer/topology"
)

// makeRejoin plans how to let a returned node replicate again. While it was lost, the survivors were fenced off from it: Healer
// disabled their subscriptions to it, and recorded that on each server in a fence mark.
//
// Invariants:
//   - Only subscriptions with a fence mark are enabled.
//   - None is enabled unless the node continues the same WAL that the survivors were reading: the same system identifier, no
//     timeline switch below what they have applied, and none of that lost.
//   - The rows that a gap touched are compared before the node sends newer changes, provided that a recovery can do so.
//     Otherwise the node sends the rest of the gap itself, and all rows are compared afterwards.
func makeRejoin(p Plan, t Trigger, obs topology.Observation, pol Policy) (Plan, *Refusal) {
	if slices.Contains(t.Lost, t.Node) {
		return p, refuse(NodeLost, t.Node, "healer status", "%s is still considered failed", t.Node).wait(true)
	}
	var read []topology.NodeState
	for _, n := range obs.Nodes {
		if n.Name != t.Node && n.Reachable && !slices.Contains(t.Lost, n.Name) {
			read = append(read, n)
		}
	}
	server, _ := obs.Node(t.Node)
	fenced := fencedSurvivors(t.Node, read)
	for _, s := range fenced {
		p.Survivors = append(p.Survivors, s.Name)
		if !s.sub.Enabled {
			p.Watermark = max(p.Watermark, s.sub.Progress)
		}
	}
	if out := checkExcluded(server, read, obs, t.Memory); out != nil {
		if out.Wait {
			return p, out
		}
		for _, first := range []*Refusal{fenceFirst(out, server, read), checkRecoveryFinished(p, t, obs, pol, read, fenced)} {
			if first != nil {
				return p, first
			}
		}
		return p, out
	}
	rel := clones(t.Node, read)
	pending := pendingOrigins(t.Node, read)
	if len(fenced) == 0 && len(rel) == 0 && len(pending) == 0 && !slices.ContainsFunc(read, func(n topology.NodeState) bool { return hasGap(n, t.Node) }) {
		return p, nil
	}
	if _, refusal := alive(t, obs, nil); refusal != nil {
		return p, refusal
	}
	p.Fenced = true
	p.Readers = readers(read)
	checks := []func() *Refusal{
		func() *Refusal { return ready(server) },
		func() *Refusal { return sameNode(server, t, fenced, read) },
		func() *Refusal { return sameHistory(server, t.Memory, fenced, p.Watermark) },
		func() *Refusal { return checkSlots(server, fenced, t.Sighted) },
		func() *Refusal { return unlessStuck(checkRecoveryFinished(p, t, obs, pol, read, fenced), t, read) },
	}
	for _, check := range checks {
		if refusal := check(); refusal != nil {
			return p, refusal
		}
	}
	p = rejoinSteps(p, server, fenced, rel)
	if len(fenced) > 0 || len(pending) == 0 {
		return p, nil
	}
	return compareWith(p, server, t, read, pending)
}

// checkBars refuses a node that is barred by a record on the servers (a mark): it is being rebuilt or readmitted, or has lost
// transactions that the survivors have. Without the mark, such a loss would be invisible once the node's WAL has grown past those
// transactions.
func checkBars(server topology.NodeState, read []topology.NodeState) *Refusal {
	for _, n := range read {
		bar, ok := n.BarOf(server.Name)
		switch {
		case !ok:
		case bar.Reason == topology.BarRebuild, bar.Reason == term.CannotFollow:
			return refuse(RebuildUnfinished, server.Name, rebuild(server),
				"the rebuild of %s is not finished yet", server.Name).wait(true)
		case bar.Reason == topology.BarReadmit:
			return refuse(ReadmitUnfinished, server.Name, "healer node readmit "+server.Name+" --dry-run",
				"the readmission of %s is not finished: its rows are not yet equal to those of the other nodes", server.Name).wait(true)
		case server.Identity.SystemID != bar.Identity.SystemID:
		case bar.Reason == partial.LeftOut:
			return refuse(RejoinSlotMissing, n.Name, Reunite(server),
				"a node was rebuilt while %s was lost, and has retained no WAL for it", server.Name)
		default:
			return refuse(Reason(bar.Reason), server.Name, Reunite(server),
				"%s cannot rejoin until it is readmitted, rebuilt or dropped: it was found earlier to have lost transactions (%s, recorded on %s)",
				server.Name, bar.Reason, n.Name)
		}
	}
	return nil
}

// fencedSurvivors returns the nodes that have a fence mark for origin, even if the subscription was dropped or enabled by hand.
// In that case only the mark remains to be removed, and callers ignore the progress, because it may still change.
func fencedSurvivors(origin string, nodes []topology.NodeState) []survivor {
	var out []survivor
	for _, n := range nodes {
		if _, ok := n.FenceOf(origin); !ok || n.InRecovery {
			continue
		}
		s := survivor{NodeState: n, fenced: true}
		s.sub, _ = n.From(origin)
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b survivor) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// hasGap reports whether a gap of the origin is recorded on a node that can be healed.
func hasGap(n topology.NodeState, origin string) bool {
	_, ok := n.GapOf(origin)
	return ok && !n.InRecovery
}

// readers are the nodes that will read from the returned node.
func readers(read []topology.NodeState) (names []string) {
	for _, n := range read {
		if !n.InRecovery {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

// ready refuses a node that cannot take part yet.
func ready(server topology.NodeState) *Refusal {
	if !server.Reachable {
		return refuse(NodeUnreachable, server.Name, "see "+server.Name+" in: healer status",
			"%s is back, but cannot be queried (%s)", server.Name, server.Problem).wait(true)
	}
	if server.InRecovery {
		return refuse(InRecovery, server.Name, "on "+server.Name+": SELECT pg_promote()",
			"%s came back as a standby", server.Name).wait(true)
	}
	if b, ok := server.Blocked(); ok {
		return refuse(NodeNotReady, server.Name, b.Remedy, "%s is back, but not ready: %s (%s)", server.Name, b.Detail, b.Code)
	}
	return nil
}

// expected is the identity in a survivor's fence mark or, if the mark has none, the remembered one.
func expected(s survivor, origin string, m topology.Memory) topology.Identity {
	if f, _ := s.FenceOf(origin); f.Identity.Known() {
		return f.Identity
	}
	return m.Identity
}

// sameNode refuses a server other than the one that the survivors were replicating from. It compares system identifiers. The
// expected one is in the record that Healer stored when it disabled a survivor's subscription (the fence mark), or in the agent's
// memory. If neither has it, indirect evidence has to decide (checkSigns). The replication slots between the node and the
// survivor are then checked first: without them the node cannot rejoin, whatever that evidence says.
func sameNode(server topology.NodeState, t Trigger, fenced []survivor, read []topology.NodeState) *Refusal {
	if !server.Identity.Known() {
		return refuse(IdentityUnknown, server.Name, "see "+server.Name+" in: healer status",
			"the system identifier of %s cannot be read", server.Name).wait(true)
	}
	for _, s := range fenced {
		want := expected(s, server.Name, t.Memory)
		if !want.Known() {
			for _, refusal := range []*Refusal{checkSlots(server, []survivor{s}, t.Sighted), checkSigns(server, s, read)} {
				if refusal != nil {
					return refusal
				}
			}
			continue
		}
		if want.SystemID != server.Identity.SystemID {
			return refuse(IdentityChanged, server.Name, rebuild(server),
				"%s came back with system identifier %d, but %s was replicating from %d: it is a different server, so replication cannot resume",
				server.Name, server.Identity.SystemID, s.Name, want.SystemID)
		}
	}
	return nil
}

// sameHistory refuses a server whose timeline history does not include what the survivors have applied from it. It would reuse
// those LSNs for new transactions, which the survivors would skip. Rewound detects losses on the same timeline.
func sameHistory(server topology.NodeState, m topology.Memory, fenced []survivor, w topology.LSN) *Refusal {
	remedy := Reunite(server)
	for _, s := range fenced {
		want := expected(s, server.Name, m)
		was := want.Timeline
		if !want.Known() || was == server.Identity.Timeline { // no timeline switch to check
			continue
		}
		left, ok := leftAt(server.Forks, was)
		if !ok {
			return refuse(TimelineForked, server.Name, remedy,
				"%s came back on timeline %d, which does not descend from timeline %d, from which %s was replicating",
				server.Name, server.Identity.Timeline, was, s.Name)
		}
		if left < w {
			return refuse(TimelineForked, server.Name, remedy,
				"%s forked from timeline %d at LSN %s, but other nodes have applied its WAL up to %s: they have transactions that it has lost",
				server.Name, was, left, w)
		}
	}
	return nil
}

// leftAt returns the LSN at which the timeline ended and the next one began.
func leftAt(forks []topology.Fork, timeline uint32) (topology.LSN, bool) {
	for _, f := range forks {
		if f.Timeline == timeline {
			return f.SwitchLSN, true
		}
	}
	return 0, false
}

// checkSlots refuses if a slot between the node and a survivor is gone, in either direction, because the WAL that it retained
// can no longer be sent. While the providers of the node's subscriptions are unknown, it waits.
func checkSlots(server topology.NodeState, fenced []survivor, sightings map[string]Sighting) *Refusal {
	for _, s := range fenced {
		if s.sub.Name != "" {
			if r := checkSlot(server, server, s.sub, s.Name); r != nil {
				return r
			}
			if r := slotMoved(server, s, sightings[s.Name]); r != nil {
				return r
			}
		}
		if back, ok := server.From(s.Name); ok {
			if r := checkSlot(server, s.NodeState, back, server.Name); r != nil {
				return r
			}
		} else if _, _, unknown := subscriptionTo(server, s.Name); unknown != nil {
			return unknown
		}
	}
	return nil
}

// slotMoved refuses if a survivor's slot was recreated or advanced after the node's return. The survivor would silently miss
// the transactions in between.
//
// Nobody reads from the slot while the survivor is fenced off. So its restart_lsn must be below the end of the node's WAL as
// first read after the return, and its confirmed_flush_lsn must not be above it. LSNs that were read during an earlier fence are
// ignored. A slot that was missing at any time during this fence has been recreated, whatever its LSNs.
func slotMoved(server topology.NodeState, s survivor, seen Sighting) *Refusal {
	slot, ok := slotFor(server, s.sub, s.Name)
	fence, _ := s.FenceOf(server.Name)
	if !ok || seen.End == 0 || !seen.Behind(fence) || !seen.of(server.Identity) ||
		(!seen.SlotGone && slot.Restart < seen.End && slot.Confirmed <= seen.End) {
		return nil
	}
	return refuse(SlotRecreated, server.Name, Reunite(server),
		"slot %s on %s, used by subscription %s on %s, was recreated or advanced after %s came back at LSN %s: "+
			"%s would miss the changes that it had not received by then",
		slot.Name, server.Name, s.sub.Name, s.Name, server.Name, seen.End, s.Name)
}

// slotFor finds the slot on provider from which to's subscription reads.
func slotFor(provider topology.NodeState, sub topology.Subscription, to string) (topology.Slot, bool) {
	i := slices.IndexFunc(provider.Slots, func(s topology.Slot) bool {
		if sub.Slot != "" {
			return s.Name == sub.Slot
		}
		return s.Kind == topology.SlotMesh && s.To == to
	})
	if i < 0 {
		return topology.Slot{}, false
	}
	return provider.Slots[i], true
}

// checkSlot checks the slot on provider from which to's subscription reads. Whichever direction is broken, the
// remedy names the returned server.
func checkSlot(server, provider topology.NodeState, sub topology.Subscription, to string) *Refusal {
	slot, ok := slotFor(provider, sub, to)
	switch {
	case !ok:
		return refuse(RejoinSlotMissing, provider.Name, Reunite(server),
			"slot %q on %s, used by subscription %s on %s, no longer exists: the changes that it retained cannot be sent",
			sub.Slot, provider.Name, sub.Name, to)
	case !undelivered.Readable(slot):
		return refuse(RejoinSlotLost, provider.Name, Reunite(server),
			"slot %s on %s, used by subscription %s on %s, has lost its WAL",
			slot.Name, provider.Name, sub.Name, to)
	}
	return nil
}

// checkRecoveryFinished refuses while a recovery of the node is incomplete. The caller then runs that recovery, although the
// node is up. If the recovery is refused permanently and nothing has been replayed yet, the node may rejoin, because it is
// itself the best source for the missing transactions.
//
// The record of an unfinished recovery (a gap mark) counts even on a node without a fence, because the fence may have been
// removed by hand.
func checkRecoveryFinished(p Plan, t Trigger, obs topology.Observation, pol Policy, read []topology.NodeState, fenced []survivor) *Refusal {
	open := ""
	for _, s := range fenced {
		if open == "" && s.sub.Name != "" && !s.sub.Enabled && s.sub.Progress < p.Watermark {
			open = fmt.Sprintf("%s has applied the transactions from %s only up to LSN %s, other nodes up to %s", s.Name, p.Node, s.sub.Progress, p.Watermark)
		}
	}
	at := slices.IndexFunc(read, func(n topology.NodeState) bool { return hasGap(n, p.Node) })
	marked := at >= 0
	if marked {
		open = fmt.Sprintf("the rows replayed on %s are not verified yet", read[at].Name)
	}
	// A cancelled recovery will not continue, and the returned node can send the missing transactions itself.
	if open == "" || (pol.Cancelled && !marked) {
		return nil
	}
	t.Kind = Recovery
	_, obstacle := makeRecovery(Plan{ID: p.ID, Kind: Recovery, Cluster: p.Cluster, Node: p.Node}, t, obs, pol)
	final := obstacle != nil && !obstacle.Wait
	if final && !marked {
		return nil
	}
	why := "the recovery of " + p.Node + " must finish first: " + open
	if obstacle != nil {
		why += "; it is blocked: " + obstacle.Why
	}
	return refuse(RecoveryUnfinished, p.Node, "healer status shows what the recovery is waiting for", "%s", why).wait(!final)
}

// unlessStuck lifts the refusal of an intact node whose recovery cannot finish. Each laggard's progress says what was
// replayed, so its subscription can deliver the rest. One that was enabled by hand has to be fenced again first.
func unlessStuck(unfinished *Refusal, t Trigger, read []topology.NodeState) *Refusal {
	if unfinished == nil || unfinished.Wait && !t.stuck {
		return unfinished
	}
	for _, n := range read {
		sub, _ := n.From(t.Node)
		fenced := hasFence(n, t.Node, sub.Name) && !sub.Enabled
		if hasGap(n, t.Node) && !fenced {
			return unfinished
		}
	}
	return nil
}

// abandonGaps adds the steps that end a stuck recovery, and returns those that must precede the step unfence.
func (p *Plan) abandonGaps(fenced []survivor, checked string) []string {
	steps := []string{checked}
	for _, s := range fenced {
		if hasGap(s.NodeState, p.Node) {
			steps = append(steps, p.add(StepRelease, s.Name, s.Name, []string{checked},
				fmt.Sprintf("the recovery of %s cannot finish on %s", p.Node, s.Name),
				fmt.Sprintf("the recovery is given up: %s sends the rest itself, and all rows will be compared", p.Node)))
		}
	}
	return steps
}

// rejoinSteps lists the steps of a rejoin that was not refused.
func rejoinSteps(p Plan, server topology.NodeState, fenced []survivor, rel []released) Plan {
	var done []string
	if len(fenced) > 0 {
		checked := p.add(StepCheck, p.Node, "", nil,
			p.Node+" appears to be the server that the other nodes were replicating from",
			p.Node+" is the same server, its WAL continues from what the other nodes have applied, and its slots still retain the rest")
		prepared := p.abandonGaps(fenced, checked)
		for _, s := range fenced {
			opened := p.add(StepUnfence, s.Name, "", prepared,
				fmt.Sprintf("Healer has disabled the subscription of %s to %s", s.Name, p.Node),
				fmt.Sprintf("%s replicates from %s again, and the subscription is no longer recorded as disabled", s.Name, p.Node))
			done = append(done, opened)
			if drains(server, s) {
				done = append(done, p.add(StepDrain, s.Name, "", []string{opened},
					fmt.Sprintf("%s and %s each have transactions that the other has not applied", s.Name, p.Node),
					fmt.Sprintf("each has applied what the other had committed when %s rejoined", p.Node)))
			}
		}
	}
	slices.SortFunc(rel, func(a, b released) int { return strings.Compare(a.node+"\x00"+a.target, b.node+"\x00"+b.target) })
	for _, r := range rel {
		p.add(StepRelease, r.node, r.target, done,
			"the copied slot is left over from an earlier run, and no recovery of "+p.Node+" is unfinished",
			fmt.Sprintf("no copied slot for %s is left on %s", r.target, r.node))
	}
	return p
}

// drains reports whether both directions will replicate once the survivor's fence is removed. The reverse
// direction does not while the returned node is itself fenced off from the survivor, as after a network split
// into equal halves. The survivor's own rejoin ends that.
func drains(server topology.NodeState, s survivor) bool {
	back, ok := server.From(s.Name)
	_, fenced := server.FenceOf(s.Name)
	return s.sub.Name != "" && (!ok || back.Enabled || back.TakenOver() || back.Halted && !fenced)
}

package planner

import (
	"maps"
	"slices"

	"healer/topology"
)

// Unlike is HistoryDiverged.
//
// Deprecated: use HistoryDiverged.
func Unlike(node string, obs topology.Observation, m topology.Memory) *Refusal {
	return HistoryDiverged(node, obs, m)
}

// HistoryDiverged refuses a node that answers, but is not the server that the others were replicating from: it was replaced or
// restored from an older state, and came back before the subscriptions to it were disabled. It relies on what agents remember and
// what other nodes have applied. Missing information never causes a refusal.
//
// The end of the node's WAL must have been read after the progress of the others, as it is in an observation of the whole mesh.
func HistoryDiverged(node string, obs topology.Observation, m topology.Memory) *Refusal {
	server, _ := obs.Node(node)
	if !server.Reachable || server.InRecovery || !server.Identity.Known() || rebuilding(node, obs.Nodes) {
		return nil
	}
	if refusal := checkFork(server, obs, m); refusal != nil {
		return refusal
	}
	if r := Rewound(node, obs, m); r != nil {
		return refuse(BehindWatermark, node, Reunite(server), "%s", r.Why)
	}
	return checkPromoted(server, obs, m)
}

// checkFork refuses a different server, and a new timeline that lacks transactions which subscribers have applied, or lacks
// their slots. Only subscribers that still have the remembered subscription are considered.
func checkFork(server topology.NodeState, obs topology.Observation, m topology.Memory) *Refusal {
	was := m.Identity
	if isSuccessorOf(server, was) {
		return nil
	}
	for _, r := range sameReaders(server.Name, obs, m) {
		has := m.Applied[r.Name].LSN
		if was.SystemID != server.Identity.SystemID {
			return refuse(IdentityChanged, server.Name, anotherServer(server, obs, m),
				"%s has system identifier %d, but %s was replicating from %d: it is a different server, so replication cannot resume",
				server.Name, server.Identity.SystemID, r.Name, was.SystemID)
		}
		if was.Timeline == server.Identity.Timeline {
			continue
		}
		left, ok := leftAt(server.Forks, was.Timeline)
		switch {
		case ok && left < has:
			return refuse(TimelineForked, server.Name, Reunite(server),
				"%s forked from timeline %d at LSN %s, but %s has applied its WAL up to %s: %[4]s has transactions that %[1]s has lost",
				server.Name, was.Timeline, left, r.Name, has)
		case !ok && (len(server.Forks) > 0 || server.Identity.Timeline < was.Timeline): // otherwise the timeline history was not read
			return refuse(TimelineForked, server.Name, Reunite(server),
				"%s is on timeline %d, which does not descend from timeline %d, from which %s was replicating",
				server.Name, server.Identity.Timeline, was.Timeline, r.Name)
		}
		if refusal := promotedWithout(server, r); refusal != nil {
			return refusal
		}
	}
	return nil
}

// promotedWithout refuses a promoted server that lacks a subscriber's slot. Before PostgreSQL 17, logical slots are not
// synchronized to standbys.
func promotedWithout(server topology.NodeState, r survivor) *Refusal {
	if _, there := slotFor(server, r.sub, r.Name); there {
		return nil
	}
	return refuse(RejoinSlotMissing, server.Name, Reunite(server),
		"%s was promoted without slot %q, which subscription %s on %s uses: changes written before the slot is recreated would not be replicated",
		server.Name, r.sub.Slot, r.sub.Name, r.Name)
}

// Rewound returns the evidence that the node has lost transactions on the same timeline, or nil if there is
// none. The evidence is one of:
//   - its WAL ends before what others have applied from it;
//   - it was started from a checkpoint before that LSN;
//   - it has failed its check for lost transactions.
//
// Growing WAL soon hides the evidence, so earlier evidence is remembered. That stays valid for the same server as long as one
// of the affected subscriptions exists.
func Rewound(node string, obs topology.Observation, m topology.Memory) *topology.Rewound {
	server, _ := obs.Node(node)
	if !server.Reachable || server.InRecovery || !server.Identity.Known() || rebuilding(node, obs.Nodes) || readmitting(node, obs.Nodes) {
		return nil
	}
	all := readersOf(node, obs)
	if r := m.Rewound; r != nil && r.Identity.SystemID == server.Identity.SystemID && server.Proven != server.Identity &&
		slices.ContainsFunc(all, func(s survivor) bool { id, ok := r.Readers[s.Name]; return ok && id == s.sub.ID }) {
		return r
	}
	out := topology.Rewound{Identity: server.Identity, Readers: map[string]uint32{}}
	find := func(why *Refusal, s survivor) {
		out.Why, out.Readers[s.Name] = why.Why, s.sub.ID
	}
	proof := proofOf(server, m)
	for _, s := range all {
		if proof.Lacks != "" && !proof.Promoted {
			find(refuse(BehindWatermark, node, "", "%s %s: it was restored from an older state", node, proof.Lacks), s)
		}
		if server.Flushed != 0 && s.sub.Progress > server.Flushed && !fencedFromAnother(server, s, m) {
			find(refuse(BehindWatermark, node, "",
				"the WAL of %s ends at %s, but %s has applied it up to %s: %[1]s was restored from an older state", node, server.Flushed, s.Name, s.sub.Progress), s)
		}
	}
	began := server.Checkpoint != 0 && m.Identity.Timeline == server.Identity.Timeline && m.Identity.StartedAt != server.Identity.StartedAt
	for _, s := range sameReaders(node, obs, m) {
		if has := m.Applied[s.Name].LSN; began && m.Identity.SystemID == server.Identity.SystemID && server.Checkpoint < has {
			find(refuse(BehindWatermark, node, "",
				"when %s started, its WAL ended before %s, but %s had applied it up to %s: %[1]s was restored from an older state", node, server.Checkpoint, s.Name, has), s)
		}
	}
	if len(out.Readers) == 0 {
		return nil
	}
	return &out
}

// readmitting reports whether the node is barred until its readmission is complete. Earlier knowledge about its
// WAL no longer applies then.
func readmitting(node string, nodes []topology.NodeState) bool {
	return slices.ContainsFunc(nodes, func(n topology.NodeState) bool {
		bar, ok := n.BarOf(node)
		return ok && bar.Reason == topology.BarReadmit
	})
}

// fencedFromAnother reports whether the survivor's fence mark (its record that Healer disabled the subscription) names a
// different server or timeline. The check against that mark then decides about the node.
func fencedFromAnother(server topology.NodeState, s survivor, m topology.Memory) bool {
	if _, fenced := s.FenceOf(server.Name); !fenced {
		return false
	}
	was := expected(s, server.Name, m)
	return was.Known() && (was.SystemID != server.Identity.SystemID || was.Timeline != server.Identity.Timeline)
}

// readersOf returns the reachable nodes that subscribe to the node.
func readersOf(node string, obs topology.Observation) (out []survivor) {
	for _, n := range obs.Nodes {
		if sub, ok := n.From(node); ok && n.Name != node && n.Reachable && !n.InRecovery && !rebuilding(n.Name, obs.Nodes) {
			out = append(out, survivor{NodeState: n, sub: sub})
		}
	}
	return out
}

// sameReaders returns the subscribers that still use the subscription remembered in m: its OID is the same, and
// its progress has not decreased.
func sameReaders(node string, obs topology.Observation, m topology.Memory) []survivor {
	if !m.Identity.Known() {
		return nil
	}
	return slices.DeleteFunc(readersOf(node, obs), func(s survivor) bool {
		was, ok := m.Applied[s.Name]
		return !ok || was.Subscription != s.sub.ID || s.sub.Progress < was.LSN
	})
}

// AppliedOf returns what the other nodes have provably applied from a node's WAL, given two successive observations. Their
// progress in the first counts only if the second shows the same server instance. Otherwise the progress might refer to WAL
// written after a restart.
func AppliedOf(node string, first, second topology.Observation) map[string]topology.Applied {
	was, _ := first.Node(node)
	now, _ := second.Node(node)
	if !was.Reachable || !now.Reachable || was.InRecovery || was.Identity != now.Identity || rebuilding(node, first.Nodes) {
		return nil
	}
	out := map[string]topology.Applied{}
	for _, s := range readersOf(node, first) {
		if s.Engine == "" && s.sub.ID != 0 { // with an extension, a recreated subscription has the same ID
			out[s.Name] = topology.Applied{Subscription: s.sub.ID, LSN: s.sub.Progress}
		}
	}
	return out
}

// MergeApplied updates the remembered progress of a node's subscribers. For the same subscription, the LSN never decreases.
func MergeApplied(old, now map[string]topology.Applied) map[string]topology.Applied {
	if len(old) == 0 {
		return now
	}
	out := maps.Clone(old)
	for peer, a := range now {
		if b := out[peer]; b.Subscription == a.Subscription {
			a.LSN = max(a.LSN, b.LSN)
		}
		out[peer] = a
	}
	return out
}

// checkExcluded refuses a node that nobody may replicate from in its current state: it is barred, or its history has diverged.
func checkExcluded(server topology.NodeState, read []topology.NodeState, obs topology.Observation, m topology.Memory) *Refusal {
	if refusal := checkBars(server, read); refusal != nil {
		return refusal
	}
	return HistoryDiverged(server.Name, obs, m)
}

// fenceFirst refuses the rejoin of an excluded node while others still replicate from it. They must first have their
// subscriptions disabled and their gaps replayed, as after a loss. A subscription that is enabled despite its fence mark is
// ignored, because an operator has enabled it.
func fenceFirst(out *Refusal, server topology.NodeState, read []topology.NodeState) *Refusal {
	if !server.Reachable || server.InRecovery {
		return nil
	}
	for _, n := range read {
		sub, reads := n.From(server.Name)
		if _, fenced := n.FenceOf(server.Name); reads && (sub.Enabled || sub.Relayed()) && !fenced && !n.InRecovery {
			return refuse(RecoveryUnfinished, server.Name, "healer status shows what the recovery is waiting for",
				"the subscription of %s to %s must be disabled first: %s", n.Name, server.Name, out.Why).wait(true)
		}
	}
	return nil
}

package planner

import (
	"slices"
	"time"

	"healer/internal/rules/undelivered"
	"healer/topology"
)

// keepsSlots reports whether pg_upgrade carries the node's logical slots and subscriptions over.
func keepsSlots(n topology.NodeState) bool { return n.Engine == "" && n.Version >= 170000 }

// MayUpgrade reports whether Healer's slots on the node may be dropped when its server stops, so that pg_upgrade accepts it. The
// node must be in maintenance, and no node may be down or fenced (Healer has disabled the subscriptions to it), because the slots
// could then be needed.
func (w World) MayUpgrade(node string) bool {
	n, _ := w.Observation.Node(node)
	pol := w.Orders.Policy
	return keepsSlots(n) && pol.Mode != ModeObserve && slices.Contains(pol.Maintenance, node) &&
		!slices.ContainsFunc(w.Observation.Names(), func(n string) bool { return !w.Alive(n) || w.Fenced(n) })
}

// upgraded lists the nodes whose new system identifier comes from a pg_upgrade in an announced maintenance.
func (w World) upgraded() (out []string) {
	if slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool { return !n.Reachable }) {
		return nil // a fence on the unreachable node could not be updated with the new identity
	}
	for _, server := range w.Observation.Nodes {
		m, pol := w.Memory[server.Name], w.Orders.For(server.Name, w.Observation)
		announced := time.UnixMicro(server.Identity.StartedAt).Before(w.Orders.MaintainedUntil[server.Name])
		if !announced || pol.Mode == ModeObserve || pol.Paused {
			continue
		}
		r := HistoryDiverged(server.Name, w.Observation, m)
		if r != nil && r.Reason == IdentityChanged && looksUpgraded(server, w.Observation, m) || r == nil && fencedLate(server, w.Observation) {
			out = append(out, server.Name)
		}
	}
	return out
}

// fencedLate reports whether a recovery fenced the old server while the upgraded one was being accepted. A system identifier
// starts with the time of initdb, so the upgraded server has the greater one.
func fencedLate(server topology.NodeState, obs topology.Observation) bool {
	return keepsSlots(server) && slices.ContainsFunc(readersOf(server.Name, obs), func(r survivor) bool {
		fence, _ := r.FenceOf(server.Name)
		_, barred := r.BarOf(server.Name)
		return !barred && fence.Identity.Known() && fence.Identity.SystemID < server.Identity.SystemID && isSuccessorOf(server, fence.Identity)
	})
}

// looksUpgraded reports whether a server is in the state that pg_upgrade leaves: it has its subscriptions and the slots of all
// its subscribers, and its WAL starts beyond every known LSN of the old server, so that no LSN is reused.
func looksUpgraded(server topology.NodeState, obs topology.Observation, m topology.Memory) bool {
	readers := readersOf(server.Name, obs)
	return keepsSlots(server) && len(server.Subscriptions) >= len(readers) && !slices.ContainsFunc(readers, func(r survivor) bool {
		slot, there := slotFor(server, r.sub, r.Name)
		_, barred := r.BarOf(server.Name)
		return barred || !there || !undelivered.Readable(slot) || slot.Restart <= max(m.Flushed, m.Applied[r.Name].LSN) || server.Flushed < r.sub.Progress
	})
}

// isSuccessorOf reports whether the server has a record (a mark) that it is the accepted replacement of an earlier one (was). An
// old server that is started again does not qualify, because its mark predates the start of its successor.
func isSuccessorOf(server topology.NodeState, was topology.Identity) bool {
	return was.SystemID != server.Identity.SystemID && server.Proven.SystemID == server.Identity.SystemID && server.Proven.StartedAt > was.StartedAt
}

// anotherServer is the remedy for a node with a new system identifier.
func anotherServer(server topology.NodeState, obs topology.Observation, m topology.Memory) string {
	if !looksUpgraded(server, obs, m) {
		return rebuild(server)
	}
	return "if it was upgraded with pg_upgrade, tell Healer now: healer node maintenance " + server.Name + " --for 10s; otherwise: " + rebuild(server)
}

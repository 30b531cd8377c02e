package planner

import (
	"slices"
	"time"

	"healer/topology"
)

// keepsSlots reports whether pg_upgrade carries the node's logical slots and subscriptions over.
func keepsSlots(n topology.NodeState) bool { return n.Engine == "" && n.Version >= 170000 }

// MayUpgrade reports whether Healer's slots on the node may end with its server, so that pg_upgrade accepts it: it
// is in maintenance, and no node is in trouble that they could be needed for.
func (w World) MayUpgrade(node string) bool {
	n, _ := w.Observation.Node(node)
	pol := w.Orders.Policy
	return keepsSlots(n) && pol.Mode != ModeObserve && slices.Contains(pol.Maintenance, node) &&
		!slices.ContainsFunc(w.Observation.Names(), func(n string) bool { return !w.Alive(n) || w.Fenced(n) })
}

// upgraded lists the nodes whose new system identifier comes from a pg_upgrade in an announced maintenance.
func (w World) upgraded() (out []string) {
	if slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool { return !n.Reachable }) {
		return nil // its fence could not be told of the new server
	}
	for _, f := range w.Observation.Nodes {
		m, pol := w.Memory[f.Name], w.Orders.For(f.Name, w.Observation)
		announced := time.UnixMicro(f.Identity.StartedAt).Before(w.Orders.MaintainedUntil[f.Name])
		if !announced || pol.Mode == ModeObserve || pol.Paused {
			continue
		}
		r := HistoryDiverged(f.Name, w.Observation, m)
		if r != nil && r.Reason == IdentityChanged && continues(f, w.Observation, m) || r == nil && fencedLate(f, w.Observation) {
			out = append(out, f.Name)
		}
	}
	return out
}

// fencedLate reports whether a recovery has put up a fence against the old server while the new one was being accepted.
// A system identifier begins with the time of initdb, so that of a successor is the greater one.
func fencedLate(f topology.NodeState, obs topology.Observation) bool {
	return keepsSlots(f) && slices.ContainsFunc(readersOf(f.Name, obs), func(r survivor) bool {
		fence, _ := r.FenceOf(f.Name)
		_, barred := r.BarOf(f.Name)
		return !barred && fence.Identity.Known() && fence.Identity.SystemID < f.Identity.SystemID && succeeds(f, fence.Identity)
	})
}

// continues reports whether a server looks as pg_upgrade leaves it: it has its subscriptions, and the slot of every
// reader, in a log that begins beyond all that is known of the old one. So no LSN is used twice.
func continues(f topology.NodeState, obs topology.Observation, m topology.Memory) bool {
	readers := readersOf(f.Name, obs)
	return keepsSlots(f) && len(f.Subscriptions) >= len(readers) && !slices.ContainsFunc(readers, func(r survivor) bool {
		slot, there := slotFor(f, r.sub, r.Name)
		_, barred := r.BarOf(f.Name)
		return barred || !there || !usable(slot) || slot.Restart <= max(m.Flushed, m.Applied[r.Name].LSN) || f.Flushed < r.sub.Progress
	})
}

// succeeds reports whether the server is marked as having taken the place of another one. The mark on an old server
// that is started again is older than the life of its successor.
func succeeds(f topology.NodeState, was topology.Identity) bool {
	return was.SystemID != f.Identity.SystemID && f.Proven.SystemID == f.Identity.SystemID && f.Proven.StartedAt > was.StartedAt
}

// anotherServer is the remedy for a node with a new system identifier.
func anotherServer(f topology.NodeState, obs topology.Observation, m topology.Memory) string {
	if !continues(f, obs, m) {
		return rebuild(f)
	}
	return "if it went through pg_upgrade, announce that now: healer node maintenance " + f.Name + " --for 10s; else: " + rebuild(f)
}

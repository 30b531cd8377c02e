package agent

import (
	"context"
	"time"

	"healer/config"
	"healer/events"
	"healer/keeper"
	"healer/planner"
	"healer/topology"
)

// guard drops slots of this node that retain too much WAL for a lost node, before they fill the
// disk. Each agent does this for its own node.
func (a *Agent) guard(ctx context.Context, w planner.World) {
	own, ok := w.Observation.Node(a.node)
	absence := a.absence(w)
	if !ok || !own.Reachable || a.cfg.Mode != config.ModeAuto || a.capped() {
		return
	}
	limits := keeper.GuardLimits{
		MaxBytes: a.cfg.Slots.MaxBytes, After: a.cfg.Slots.ReleaseAfter, Mesh: a.cfg.Slots.ReleaseMeshSlots,
	}
	ours := func(name string) bool {
		for _, to := range a.cfg.Names() {
			if name == topology.MeshSlotName(own.Database, a.node, to) {
				return true
			}
		}
		return false
	}
	for _, r := range keeper.Releases(limits, absence, own.Slots, ours) {
		if err := a.giveUp(ctx, own, r); err != nil {
			a.log.Warn("cannot release a slot: tried again at the next pass", "slot", r.Slot.Name, "error", err)
		}
	}
}

// absence returns the lost nodes, and for how long this agent has found them lost.
func (a *Agent) absence(w planner.World) keeper.Absence {
	lost := w.Lost()
	since := map[string]time.Time{}
	out := keeper.Absence{For: map[string]time.Duration{}}
	for _, node := range lost {
		since[node] = time.Now()
		if t, known := a.lostSince[node]; known {
			since[node] = t
		}
		if _, suspended := a.suspended()[node]; !suspended {
			out.For[node] = time.Since(since[node])
		}
	}
	a.lostSince = since
	alive := 0
	for _, n := range w.Observation.Nodes {
		if _, is := since[n.Name]; n.Reachable && !is {
			alive++
		}
	}
	out.Majority = 2*alive > len(w.Observation.Nodes)
	return out
}

// giveUp drops a slot of this node and reports it.
func (a *Agent) giveUp(ctx context.Context, own topology.NodeState, r keeper.Release) error {
	drop, remedy := a.engine.DropSlot, "nothing now: a new one is made when "+r.Slot.To+" is back. Its own slot of the mesh still holds back WAL: "+
		"slots.release_mesh_slots in the cluster file gives that back, and so does dropping the node: healer node drop "+r.Slot.To+" --dry-run"
	if r.Slot.Kind == topology.SlotMesh {
		drop, remedy = a.engine.DropMeshSlot, planner.Reunite(topology.NodeState{Name: r.Slot.To, Engine: own.Engine})
	}
	if err := drop(ctx, a.node, r.Slot.Name); err != nil {
		return err
	}
	a.log.Error("slot released: "+r.Why, "slot", r.Slot.Name, "for", r.Slot.To, "remedy", remedy)
	a.report(events.Fact{
		Cluster: a.cfg.Cluster, Kind: events.SlotReleased, Node: a.node, Detail: []string{r.Slot.Name, r.Slot.Confirmed.String()},
	}, events.Slot{Node: a.node, For: r.Slot.To, Slot: r.Slot, Why: r.Why, Remedy: remedy})
	return nil
}

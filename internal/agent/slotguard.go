package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"healer/events"
	"healer/planner"
	"healer/topology"
)

// slotGuard keeps the replication slots of absent nodes from filling the disk of the agent's own server.
type slotGuard struct {
	*env
	reporter *reporter
	checks   *selfChecks

	mu sync.Mutex
	// warned are the slots that were near their WAL limit in the last pass of the reconcile loop.
	warned []string
}

// do warns about slots near their limit and drops those that the planner has given up. If a drop fails, the planner asks for it
// again in the next pass of the reconcile loop.
func (g *slotGuard) do(ctx context.Context, w planner.World, c planner.Chores) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.warn(c.NearLimit)
	own, _ := w.Observation.Node(g.node)
	for _, r := range c.GiveUp {
		if err := g.giveUp(ctx, own, r, w.Orders.Policy); err != nil {
			g.log.Warn("cannot release a slot: tried again at the next pass", "slot", r.Slot.Name, "error", err)
		}
	}
}

func (g *slotGuard) warn(near []planner.SlotRelease) {
	const remedy = "bring it back, or make room on the disk. At the limit agents give up its slots if they may, and it has to be readmitted: docs/nodes.md#a-long-absence"
	var slots, nodes []string
	for _, r := range near {
		slots, nodes = append(slots, r.Slot.Name), append(nodes, r.Slot.To)
		if !slices.Contains(g.warned, r.Slot.Name) {
			g.log.Warn("slot is at risk: "+r.Why, "slot", r.Slot.Name, "for", r.Slot.To, "remedy", remedy)
			g.report(events.SlotAtRisk, r, remedy)
		}
	}
	var f topology.Finding
	g.warned = slots
	if len(slots) > 0 {
		f = topology.Finding{
			Code: "wal_near_limit", Remedy: remedy,
			Detail: fmt.Sprintf("the WAL that %s keeps for %s has reached half of its limit", g.node, strings.Join(nodes, " and ")),
		}
	}
	g.checks.set("wal", f)
}

// giveUp drops a slot of this node and reports it.
func (g *slotGuard) giveUp(ctx context.Context, own topology.NodeState, r planner.SlotRelease, pol planner.Policy) error {
	drop, remedy := g.engine.DropSlot, "nothing now: a new one is made when "+r.Slot.To+" is back"
	switch {
	case r.Slot.Kind == topology.SlotMesh && pol.Readmit:
		drop, remedy = g.engine.DropMeshSlot, "nothing now: agents readmit "+r.Slot.To+" when it is back"
	case r.Slot.Kind == topology.SlotMesh:
		drop, remedy = g.engine.DropMeshSlot, planner.Reunite(topology.NodeState{Name: r.Slot.To, Engine: own.Engine})
	case !g.cfg.Slots.ReleaseMeshSlots:
		remedy += ". Its own slot of the mesh still holds back WAL: slots.release_mesh_slots in the cluster file gives that back, " +
			"and so does dropping the node: healer node drop " + r.Slot.To + " --dry-run"
	}
	if err := drop(ctx, g.node, r.Slot.Name); err != nil {
		return err
	}
	g.log.Error("slot released: "+r.Why, "slot", r.Slot.Name, "for", r.Slot.To, "remedy", remedy)
	g.report(events.SlotReleased, r, remedy)
	return nil
}

func (g *slotGuard) report(kind events.Kind, r planner.SlotRelease, remedy string) {
	g.reporter.report(events.Fact{Cluster: g.cfg.Cluster, Kind: kind, Node: g.node, Detail: []string{r.Slot.Name, r.Slot.Confirmed.String()}},
		events.Slot{Node: g.node, For: r.Slot.To, Slot: r.Slot, Why: r.Why, Remedy: remedy})
}

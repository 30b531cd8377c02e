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
			g.log.Warn("cannot drop a replication slot that retains too much WAL; will retry", "slot", r.Slot.Name, "error", err)
		}
	}
}

func (g *slotGuard) warn(near []planner.SlotRelease) {
	const remedy = "bring the failed node back, or free disk space. At the limit, " +
		"agents drop its replication slots if the configuration allows that, and the node then has to be readmitted: " +
		"docs/nodes.md#a-long-absence"
	var slots, nodes []string
	for _, r := range near {
		slots, nodes = append(slots, r.Slot.Name), append(nodes, r.Slot.To)
		if !slices.Contains(g.warned, r.Slot.Name) {
			g.log.Warn("replication slot is approaching the WAL limit: "+r.Why, "slot", r.Slot.Name, "for", r.Slot.To, "remedy", remedy)
			g.report(events.SlotAtRisk, r, remedy)
		}
	}
	var f topology.Finding
	g.warned = slots
	if len(slots) > 0 {
		f = topology.Finding{
			Code: "wal_near_limit", Remedy: remedy,
			Detail: fmt.Sprintf("the WAL that %s retains for %s has reached half of the limit", g.node, strings.Join(nodes, " and ")),
		}
	}
	g.checks.set("wal", f)
}

// giveUp drops a slot of this node and reports it.
func (g *slotGuard) giveUp(ctx context.Context, own topology.NodeState, r planner.SlotRelease, pol planner.Policy) error {
	drop, remedy := g.engine.DropSlot, "no action needed: the slot is recreated when "+r.Slot.To+" is back"
	switch {
	case r.Slot.Kind == topology.SlotMesh && pol.Readmit:
		drop, remedy = g.engine.DropMeshSlot, "no action needed: agents readmit "+r.Slot.To+" when it is back"
	case r.Slot.Kind == topology.SlotMesh:
		drop, remedy = g.engine.DropMeshSlot, planner.Reunite(topology.NodeState{Name: r.Slot.To, Engine: own.Engine})
	case !g.cfg.Slots.ReleaseMeshSlots:
		remedy += ". The slot of that node's subscription still retains WAL: to free it, " +
			"set slots.release_mesh_slots in the configuration file, or drop the node: healer node drop " + r.Slot.To + " --dry-run"
	}
	if err := drop(ctx, g.node, r.Slot.Name); err != nil {
		return err
	}
	g.log.Error("dropped a replication slot: "+r.Why, "slot", r.Slot.Name, "for", r.Slot.To, "remedy", remedy)
	g.report(events.SlotReleased, r, remedy)
	return nil
}

func (g *slotGuard) report(kind events.Kind, r planner.SlotRelease, remedy string) {
	g.reporter.report(events.Fact{Cluster: g.cfg.Cluster, Kind: kind, Node: g.node, Detail: []string{r.Slot.Name, r.Slot.Confirmed.String()}},
		events.Slot{Node: g.node, For: r.Slot.To, Slot: r.Slot, Why: r.Why, Remedy: remedy})
}

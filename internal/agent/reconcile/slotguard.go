package reconcile

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"healer/events"
	"healer/internal/agent/publish"
	"healer/internal/codes"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// SlotGuard keeps the replication slots of absent nodes from filling the disk of the agent's own server.
type SlotGuard struct {
	Node     string
	Engine   *engine.Engine
	Log      *slog.Logger
	Reporter *publish.Reporter

	finding atomic.Pointer[topology.Finding]
	mu      sync.Mutex
	// warned are the slots that were near their WAL limit in the last pass of the reconcile loop.
	warned []string
}

// do warns about slots near their limit and drops those that the planner has given up. If a drop fails, the planner
// asks for it again in the next pass of the reconcile loop.
func (g *SlotGuard) do(ctx context.Context, w planner.World, c planner.Chores) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.warn(c.NearLimit)
	for _, r := range c.GiveUp {
		if err := g.giveUp(ctx, w, r); err != nil {
			g.Log.Warn("cannot drop a replication slot that retains too much WAL; will retry",
				"slot", r.Slot.Name, "error", err)
		}
	}
}

func (g *SlotGuard) warn(near []planner.SlotRelease) {
	const remedy = "bring the failed node back, or free disk space. At the limit, " +
		"agents drop its replication slots if the configuration allows that, and the node then has to be readmitted: " +
		"docs/operating/nodes.md#a-long-absence"
	var slots, nodes []string
	for _, r := range near {
		slots = append(slots, r.Slot.Name)
		nodes = append(nodes, r.Slot.To)
		if !slices.Contains(g.warned, r.Slot.Name) {
			g.Log.Warn("replication slot is approaching the WAL limit: "+r.Why,
				"slot", r.Slot.Name, "for", r.Slot.To, "remedy", remedy)
			g.report(events.SlotAtRisk, r, remedy)
		}
	}
	var f *topology.Finding
	g.warned = slots
	if len(slots) > 0 {
		f = new(codes.New("wal_near_limit").Remedy(remedy).
			Findingf("the WAL that %s retains for %s has reached half of the limit",
				g.Node, strings.Join(nodes, " and ")))
	}
	g.finding.Store(f)
}

// Findings has a finding while slots are near their limit.
func (g *SlotGuard) Findings() []topology.Finding {
	if f := g.finding.Load(); f != nil {
		return []topology.Finding{*f}
	}
	return nil
}

// giveUp drops a slot of this node and reports it.
func (g *SlotGuard) giveUp(ctx context.Context, w planner.World, r planner.SlotRelease) error {
	own, _ := w.Observation.Node(g.Node)
	drop := g.Engine.DropSlot
	remedy := "no action needed: the slot is recreated when " + r.Slot.To + " is back"
	switch {
	case r.Slot.Kind == topology.SlotMesh && w.Orders.Policy.Readmit:
		drop = g.Engine.DropMeshSlot
		remedy = "no action needed: agents readmit " + r.Slot.To + " when it is back"
	case r.Slot.Kind == topology.SlotMesh:
		drop = g.Engine.DropMeshSlot
		remedy = planner.Reunite(topology.NodeState{Name: r.Slot.To, Engine: own.Engine})
	case !w.Guard.Mesh:
		remedy += ". The slot of that node's subscription still retains WAL: to free it, " +
			"set slots.release_mesh_slots in the configuration file, " +
			"or drop the node: healer node drop " + r.Slot.To + " --dry-run"
	}
	if err := drop(ctx, g.Node, r.Slot.Name); err != nil {
		return err
	}
	g.Log.Error("dropped a replication slot: "+r.Why, "slot", r.Slot.Name, "for", r.Slot.To, "remedy", remedy)
	g.report(events.SlotReleased, r, remedy)
	return nil
}

func (g *SlotGuard) report(kind events.Kind, r planner.SlotRelease, remedy string) {
	g.Reporter.Report(events.Fact{Kind: kind, Node: g.Node, Detail: []string{r.Slot.Name, r.Slot.Confirmed.String()}},
		events.Slot{Node: g.Node, For: r.Slot.To, Slot: r.Slot, Why: r.Why, Remedy: remedy})
}

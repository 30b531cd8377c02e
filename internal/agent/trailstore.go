package agent

import (
	"context"
	"slices"

	"healer/internal/agent/schedule"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// historySlotStore implements keeper.TrailStore: it gives the keeper its access to the history slot.
type trailStore struct {
	engine  *engine.Engine
	servers map[string]*postgres.Server
	node    string
	view    *view
	table   *schedule.Table
}

func (s trailStore) Trail(ctx context.Context) (topology.Trail, error) {
	return s.engine.Trail(ctx, s.node)
}

// Troubled reports whether any node is down or needs healing. Refusals count too, because during a pause a node may be waiting
// for its readmission without being fenced.
func (s trailStore) Troubled() bool {
	w := planner.World{Observation: s.view.observation()}
	s.table.Inform(&w)
	return len(w.Refused) > 0 || slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		return !n.Reachable || n.InRecovery || len(n.Fences)+len(n.Gaps)+len(n.Owed)+len(n.Bars) > 0
	})
}

func (s trailStore) CreateHistory(ctx context.Context) error {
	return s.engine.CreateHistory(ctx, s.node)
}

func (s trailStore) DropHistory(ctx context.Context, slot string) error {
	return s.engine.DropSlot(ctx, s.node, slot)
}

func (s trailStore) MarkHistory(ctx context.Context, m topology.Milestone) error {
	return s.engine.MarkHistory(ctx, s.node, m)
}

func (s trailStore) SetFailover(ctx context.Context, slot string) error {
	return s.servers[s.node].SetFailover(ctx, slot)
}

func (s trailStore) Standbys(ctx context.Context, peer string) (topology.Standbys, error) {
	return s.servers[peer].Standbys(ctx)
}

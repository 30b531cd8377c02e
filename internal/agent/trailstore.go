package agent

import (
	"context"
	"slices"

	"healer/postgres/engine"
	"healer/topology"
)

// trailStore is the keeper's access to the history slot: a keeper.TrailStore.
type trailStore struct {
	engine *engine.Engine
	node   string
	view   *view
}

func (s trailStore) Trail(ctx context.Context) (topology.Trail, error) {
	return s.engine.Trail(ctx, s.node)
}

func (s trailStore) Troubled() bool {
	return slices.ContainsFunc(s.view.observation().Nodes, func(n topology.NodeState) bool {
		return !n.Reachable || len(n.Fences)+len(n.Gaps)+len(n.Owed)+len(n.Bars) > 0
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

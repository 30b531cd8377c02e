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
type historySlotStore struct {
	engine  *engine.Engine
	servers map[string]*postgres.Server
	node    string
	view    *view
	table   *schedule.Table
	disk    *walDisk
}

// Trail passes the room on the disk off as max_slot_wal_keep_size, if it is less.
func (s historySlotStore) Trail(ctx context.Context) (topology.Trail, error) {
	t, err := s.engine.Trail(ctx, s.node)
	if budget := s.disk.reading().budget; budget > 0 && (t.KeepBytes < 0 || budget < t.KeepBytes) {
		t.KeepBytes = budget
	}
	return t, err
}

// Troubled reports whether any node is down or needs healing. Refusals count too, because during a pause a node may be waiting
// for its readmission while the others still replicate from it.
func (s historySlotStore) Troubled() bool {
	w := planner.World{Observation: s.view.observation()}
	s.table.Inform(&w)
	return len(w.Refused) > 0 || troubled(w.Observation)
}

func troubled(obs topology.Observation) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return !n.Reachable || n.InRecovery || len(n.Fences)+len(n.Gaps)+len(n.Owed)+len(n.Bars) > 0
	})
}

func (s historySlotStore) CreateHistory(ctx context.Context) error {
	return s.engine.CreateHistory(ctx, s.node)
}

func (s historySlotStore) DropHistory(ctx context.Context, slot string) error {
	return s.engine.DropSlot(ctx, s.node, slot)
}

func (s historySlotStore) MarkHistory(ctx context.Context, m topology.Milestone) error {
	return s.engine.MarkHistory(ctx, s.node, m)
}

func (s historySlotStore) SetFailover(ctx context.Context, slot string) error {
	return s.servers[s.node].SetFailover(ctx, slot)
}

func (s historySlotStore) Standbys(ctx context.Context, peer string) (topology.Standbys, error) {
	return s.servers[peer].Standbys(ctx)
}

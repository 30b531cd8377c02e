package upkeep

import (
	"context"
	"slices"

	"healer/topology"
)

// Trail passes the room on the disk off as max_slot_wal_keep_size, if it is less.
func (k *KeeperStore) Trail(ctx context.Context) (topology.Trail, error) {
	t, err := k.Engine.Trail(ctx, k.Node)
	if budget := k.Disk.Reading().Budget; budget > 0 && (t.KeepBytes < 0 || budget < t.KeepBytes) {
		t.KeepBytes = budget
	}
	return t, err
}

// Troubled reports whether any node is down or needs healing. Refusals count too, because during a pause a node may be
// waiting for its readmission while the others still replicate from it.
func (k *KeeperStore) Troubled() bool {
	w := k.Snapshot()
	return len(w.Refused) > 0 || Troubled(w.Observation)
}

// Troubled reports whether a node is down, or has the marks of a plan.
func Troubled(obs topology.Observation) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return !n.Reachable || n.InRecovery || len(n.Fences)+len(n.Gaps)+len(n.Owed)+len(n.Bars) > 0
	})
}

// CreateHistory implements keeper.TrailStore.
func (k *KeeperStore) CreateHistory(ctx context.Context) error {
	return k.Engine.CreateHistory(ctx, k.Node)
}

// DropHistory implements keeper.TrailStore.
func (k *KeeperStore) DropHistory(ctx context.Context, slot string) error {
	return k.Engine.DropSlot(ctx, k.Node, slot)
}

// MarkHistory implements keeper.TrailStore.
func (k *KeeperStore) MarkHistory(ctx context.Context, m topology.Milestone) error {
	return k.Engine.MarkHistory(ctx, k.Node, m)
}

// SetFailover implements keeper.TrailStore.
func (k *KeeperStore) SetFailover(ctx context.Context, slot string) error {
	return k.Servers[k.Node].SetFailover(ctx, slot)
}

// Standbys implements keeper.TrailStore.
func (k *KeeperStore) Standbys(ctx context.Context, peer string) (topology.Standbys, error) {
	return k.Servers[peer].Standbys(ctx)
}

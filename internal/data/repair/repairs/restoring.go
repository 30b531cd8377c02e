package repairs

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/topology"
)

// Restoring is a Repair that gives a node the rows of the primaries' history. However many these are, it is no mistake to
// hold for an operator: the node's own versions are known not to count.
type Restoring struct{ *Repair }

// Admit implements gate.Gate.
func (r Restoring) Admit(ctx context.Context, what gate.Intent) error {
	what.Replaces, what.Routine = 0, 0
	return r.Repair.Admit(ctx, what)
}

// Save implements gate.Gate. No operator has chosen the source.
func (r Restoring) Save(ctx context.Context, versions []gate.Saved) error {
	versions = slices.Clone(versions)
	for i, v := range versions {
		if v.Reason == string(conflict.Chosen) {
			versions[i].Reason = string(conflict.ByPrimary)
		}
	}
	return r.Repair.Save(ctx, versions)
}

// Peer is Repair.Peer behind this gate.
func (r Restoring) Peer(n topology.NodeState, conn *pgconn.PgConn) bykey.Peer {
	peer := r.Repair.Peer(n, conn)
	peer.Gate = r
	return peer
}

// Node is Repair.Node behind this gate.
func (r Restoring) Node(n topology.NodeState, connect func(context.Context) (*pgconn.PgConn, error)) rowsync.Node {
	node := r.Repair.Node(n, connect)
	node.Gate = r
	return node
}

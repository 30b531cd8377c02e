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

// Restoring is a Repair that brings a node's rows back in line with the history that the primaries have written. The size
// limit does not apply: the node's own versions are known to be void, so a large repair is no sign of a mistake.
type Restoring struct{ *Repair }

// Admit implements gate.Gate.
func (r Restoring) Admit(ctx context.Context, what gate.Intent) error {
	what.Replaces, what.Routine = 0, 0
	return r.Repair.Admit(ctx, what)
}

// Save implements gate.Gate. It records the reason as ByPrimary instead of Chosen, because no operator chose the source.
func (r Restoring) Save(ctx context.Context, versions []gate.Saved) error {
	versions = slices.Clone(versions)
	for i, v := range versions {
		if v.Reason == string(conflict.Chosen) {
			versions[i].Reason = string(conflict.ByPrimary)
		}
	}
	return r.Repair.Save(ctx, versions)
}

// Peer returns the node in the form that package bykey needs, as Repair.Peer does, but with r as the gate that admits repairs.
func (r Restoring) Peer(n topology.NodeState, conn *pgconn.PgConn) bykey.Peer {
	peer := r.Repair.Peer(n, conn)
	peer.Gate = r
	return peer
}

// Node returns the node in the form that package rowsync needs, as Repair.Node does, but with r as the gate that admits repairs.
func (r Restoring) Node(n topology.NodeState, connect func(context.Context) (*pgconn.PgConn, error)) rowsync.Node {
	node := r.Repair.Node(n, connect)
	node.Gate = r
	return node
}

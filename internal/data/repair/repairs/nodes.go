package repairs

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/topology"
)

// Peer returns the node in the form that package bykey needs to compare and repair rows over conn.
func (r *Repair) Peer(n topology.NodeState, conn *pgconn.PgConn) bykey.Peer {
	return bykey.Peer{Node: n.Name, Conn: conn, Authors: n.Authors(), Gate: r.asGate(), History: r.history(n), Far: r.Far(n.Name)}
}

// Node returns the node in the form that package rowsync needs to compare and repair tables.
func (r *Repair) Node(n topology.NodeState, connect func(context.Context) (*pgconn.PgConn, error)) rowsync.Node {
	return rowsync.Node{Name: n.Name, Connect: connect, Authors: n.Authors(), Gate: r.asGate(), History: r.history(n)}
}

// Target returns the node as the target for replaying the gap of a lost node. sub is its subscription to the lost node.
func (r *Repair) Target(n topology.NodeState, lost string, sub topology.Subscription, conflicts conflict.Resolution) apply.Target {
	return apply.Target{
		Node: n.Name, Origin: lost, OriginName: sub.Origin, Authors: n.Authors(), Conflicts: conflicts,
		Gate: r.asGate(), History: r.history(n), Far: r.Far(n.Name),
	}
}

// Far reports whether a round trip to the node is slow.
func (r *Repair) Far(node string) bool {
	return r != nil && r.gate.servers[node] != nil && r.gate.servers[node].Far()
}

// asGate returns nil for a nil Repair, which can compare but not write.
func (r *Repair) asGate() gate.Gate {
	if r == nil {
		return nil
	}
	return r
}

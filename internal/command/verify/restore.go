package verify

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/reach"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/mesh"
	"healer/postgres"
	"healer/topology"
)

// Restorer writes saved versions of rows on live nodes, with the precautions of a repair.
type Restorer struct {
	// Nodes are written to. Away are fenced off, and are compared when they are taken back.
	Nodes, Away []string

	on    *comparison
	specs []rowsync.Spec
}

// OpenRestorer refuses unless every node can be read or is fenced off. Close it.
func OpenRestorer(ctx context.Context, c *config.Config, barrierLimit time.Duration) (*Restorer, error) {
	cluster, err := reach.Open(c, reach.Known{})
	if err != nil {
		return nil, err
	}
	r := &Restorer{on: &comparison{Cluster: cluster, barrierLimit: barrierLimit}}
	if err := r.prepare(ctx); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

func (r *Restorer) prepare(ctx context.Context) (err error) {
	m := r.on
	all := m.Engine.ObserveAll(ctx).Nodes
	for _, n := range all {
		switch {
		case slices.ContainsFunc(all, func(o topology.NodeState) bool { _, fenced := o.FenceOf(n.Name); return fenced }):
			r.Away = append(r.Away, n.Name)
		case n.Reachable:
			r.Nodes = append(r.Nodes, n.Name)
		default:
			return mesh.NodeUnreachable(n, "start it, or wait for its recovery: otherwise it would never get the restored rows")
		}
	}
	if len(r.Nodes) < 2 {
		return codes.New("node_fenced").Remedy("wait until another node has rejoined: healer status").
			Errorf("cannot restore rows while fewer than two nodes are replicating")
	}
	m.repair = m.Repairs.Begin(repairs.Purpose{Work: permit.Undo, Among: r.Nodes})
	if err := m.observe(ctx, r.Nodes); err != nil {
		return err
	}
	if err := m.mayRepair(ctx); err != nil {
		return err
	}
	r.specs, err = m.tables(ctx, nil, true)
	return err
}

// Close ends all connections.
func (r *Restorer) Close() { r.on.Close() }

// Session opens one to a node. The caller closes it.
func (r *Restorer) Session(ctx context.Context, node string) (*pgconn.PgConn, error) {
	return r.on.Servers[node].Session(ctx)
}

// Saved says where the versions are that were replaced; nil if there are none.
func (r *Restorer) Saved() *topology.Repair { return r.on.repair.Saved() }

// Restore is bykey.Undo on the nodes that replicate the tables, once they have each other's writes. The versions of
// one table follow each other.
func (r *Restorer) Restore(ctx context.Context, versions []gate.Saved, dryRun bool) ([]bykey.Undone, error) {
	m := r.on
	var peers []bykey.Peer
	defer func() {
		for _, p := range peers {
			_ = p.Conn.Close(context.WithoutCancel(ctx)) // the socket is closed whatever the error
		}
	}()
	for rest := versions; len(rest) > 0; {
		table, n := rest[0].Table, 1
		for n < len(rest) && rest[n].Table == table {
			n++
		}
		var err error
		peers, err = r.withTable(ctx, peers, table)
		if err == nil && !dryRun {
			err = m.markUnsent(ctx, rowsOf(rest[:n]))
		}
		rest = rest[n:]
		if err != nil {
			return nil, err
		}
	}
	if err := m.barrier(ctx); err != nil {
		return nil, err
	}
	return bykey.Undo(ctx, peers, versions, dryRun)
}

// withTable adds the nodes of a table to the peers, each with a session. With an error it returns those that are open.
func (r *Restorer) withTable(ctx context.Context, peers []bykey.Peer, table topology.TableName) ([]bykey.Peer, error) {
	nodes := r.Nodes // a partition may be replicated under the name of its parent
	if i := slices.IndexFunc(r.specs, func(s rowsync.Spec) bool { return s.Name == table }); i >= 0 {
		if why := r.specs[i].Problem; why != "" {
			return peers, errors.New(why)
		}
		nodes = r.specs[i].Nodes
	}
	for _, name := range nodes {
		at := slices.IndexFunc(peers, func(p bykey.Peer) bool { return p.Node == name })
		if at < 0 {
			conn, err := r.on.Servers[name].Session(ctx)
			if err != nil {
				return peers, postgres.Wrap(name, err)
			}
			n, _ := r.on.group.Seen.Node(name)
			at, peers = len(peers), append(peers, r.on.repair.Peer(n, conn))
		}
		peers[at].Tables = append(peers[at].Tables, table)
	}
	return peers, nil
}

func rowsOf(versions []gate.Saved) bykey.RowSet {
	set := bykey.RowSet{Table: versions[0].Table, KeyColumns: versions[0].KeyColumns}
	for _, v := range versions {
		set.Whole = set.Whole || v.Copies > 0 || !slices.Equal(v.KeyColumns, set.KeyColumns)
		set.Keys = append(set.Keys, v.Key)
	}
	set.Keys = slices.CompactFunc(set.Keys, slices.Equal)
	return set
}

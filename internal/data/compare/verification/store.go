package verification

import (
	"context"
	"errors"
	"sync"
	"time"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/server/wal"
	"healer/internal/mesh"
	"healer/postgres"
	"healer/topology"
)

// store is the package's access to the nodes' WAL and rows. The rest of the package only makes decisions.
type store interface {
	// follow reads a node's writes from the LSN from or, if that WAL is gone, from begins. seen is called with the changes
	// from all origins.
	follow(ctx context.Context, n topology.NodeState, from topology.LSN, opts wal.StreamOptions, seen func(bykey.Logged)) (_ writes, begins topology.LSN, err error)
	// join opens a session to each of the nodes. guard, unless it is nil, is called before rows are written.
	join(ctx context.Context, g *mesh.Group, guard func(context.Context) error) (sessions, error)
	// rejoin is like join, but reuses the sessions of an earlier round if the servers are the same. Otherwise it closes them.
	rejoin(ctx context.Context, g *mesh.Group, kept sessions) (sessions, error)
	// whole compares a whole table. It gives up if another session waits for a lock on the table.
	whole(ctx context.Context, g *mesh.Group, table rowsync.Spec, opts rowsync.Options) (rowsync.Report, error)
}

// writes is what a node has written. *bykey.Writes satisfies it.
type writes interface {
	Await(ctx context.Context, until topology.LSN) error
	Err() error
	Close(ctx context.Context) error

	Cut()
	Add(set bykey.RowSet)
	Take(most int, aside func(topology.TableName) bool) bykey.RowSet
	Due() int
	Len() int
	Whole() map[topology.TableName]string
	Keyless() []topology.TableName
}

// sessions are open sessions to some nodes.
type sessions interface {
	// compare compares the rows of each set on the nodes that its table's specification names.
	compare(ctx context.Context, specs specs, sets []bykey.RowSet, barrier mesh.Barrier, repair bool) ([][]bykey.Divergence, error)
	// restore restores writes that no node has any more.
	restore(ctx context.Context, table rowsync.Spec, rows bykey.Overwritten) ([]bykey.Divergence, error)
	// opened returns the nodes as a mesh.Group that uses these sessions.
	opened() *mesh.Group
	broken() bool
	close()
}

// servers is the store of real nodes.
type servers struct {
	of map[string]Server
	// repair is the Repair for one round of comparison, or for one whole table.
	repair *repairs.Repair
}

func (s servers) follow(ctx context.Context, n topology.NodeState, from topology.LSN, opts wal.StreamOptions, seen func(bykey.Logged)) (writes, topology.LSN, error) {
	server := s.of[n.Name]
	sql, err := server.Session(ctx)
	if err != nil {
		return nil, 0, err
	}
	authors := n.Authors()
	w, begins, err := bykey.GatherWrites(ctx, server.Replication, sql, from, opts, mostPending, func(origin string) bool { return authors[origin] != "" }, seen)
	if err != nil {
		_ = sql.Close(context.WithoutCancel(ctx))
		return nil, 0, err
	}
	return w, begins, nil
}

func (s servers) join(ctx context.Context, g *mesh.Group, guard func(context.Context) error) (sessions, error) {
	holding, release, err := g.Hold(ctx)
	return held{holding, release, s.repair, guard}, err
}

func (s servers) rejoin(ctx context.Context, g *mesh.Group, kept sessions) (sessions, error) {
	if h, has := kept.(held); has {
		if holding, same := g.HoldAs(h.group); same {
			return held{group: holding, release: h.release, permit: s.repair}, nil
		}
		h.close()
	}
	return s.join(ctx, g, nil)
}

// held implements sessions for real nodes.
type held struct {
	group   *mesh.Group
	release func()
	permit  *repairs.Repair
	guard   func(context.Context) error
}

func (h held) repairing(ctx context.Context, _ bykey.RowSet) error {
	if h.guard == nil {
		return nil
	}
	return h.guard(ctx)
}

func (h held) compare(ctx context.Context, specs specs, sets []bykey.RowSet, barrier mesh.Barrier, repair bool) ([][]bykey.Divergence, error) {
	byTable := map[topology.TableName][]bykey.Divergence{}
	scope := rowsync.Rows(func(t topology.TableName) []string { return specs[t].Nodes }, sets...)
	_, err := rowsync.Run(ctx, h.group, scope, rowsync.Mode{Permit: h.permit, LockTimeout: lockLimit, Options: rowsync.Options{
		Repair: repair, Winner: rowsync.ByEvidence{Strict: true}, Rounds: rounds, Barrier: barrier, Repairing: h.repairing,
		Replicated: func(t topology.TableName, _ []string) (bool, error) { return leftOut(specs[t], true) == "", nil },
		Found:      func(set bykey.RowSet, row bykey.Divergence) { byTable[set.Table] = append(byTable[set.Table], row) },
	}})
	found := make([][]bykey.Divergence, len(sets))
	for i, set := range sets {
		found[i] = byTable[set.Table]
	}
	return found, err
}

func (h held) restore(ctx context.Context, table rowsync.Spec, rows bykey.Overwritten) (found []bykey.Divergence, err error) {
	scope := rowsync.Overwritten(func(topology.TableName) []string { return table.Nodes }, rows)
	_, err = rowsync.Run(ctx, h.group, scope, rowsync.Mode{Permit: h.permit, LockTimeout: lockLimit, Options: rowsync.Options{
		Repair: true, Winner: rowsync.ByEvidence{Strict: true}, Repairing: h.repairing, Found: func(_ bykey.RowSet, row bykey.Divergence) { found = append(found, row) },
	}})
	return found, err
}

func (h held) opened() *mesh.Group { return h.group }

func (h held) broken() bool { return h.group.Broken() }

func (h held) close() { h.release() }

func (s servers) whole(ctx context.Context, g *mesh.Group, table rowsync.Spec, opts rowsync.Options) (rowsync.Report, error) {
	polite, giveUp := context.WithCancelCause(ctx)
	waited := s.watchWaiters(polite, table.Name, g.Nodes, giveUp)
	res, err := rowsync.Run(polite, g, rowsync.Tables(table), rowsync.Mode{Permit: s.repair, Options: opts})
	cause := context.Cause(polite)
	giveUp(nil)
	waited()
	if err != nil {
		return res.Report, errors.Join(cause, err)
	}
	return res.Report, nil
}

// errWaited is the reason for cancelling the comparison of a whole table.
var errWaited = errors.New("the comparison was cancelled because another session waited for a lock on the table; it is repeated later")

// waitersEvery is how often pg_locks is checked for sessions that wait for the table.
const waitersEvery = time.Second

// watchWaiters calls giveUp if a session waits for a lock on the table. A comparison holds an ACCESS SHARE lock throughout, so
// a waiting TRUNCATE would block everything queued behind it. The watch ends with ctx, and the returned function waits for
// that.
func (s servers) watchWaiters(ctx context.Context, table topology.TableName, nodes []topology.NodeState, giveUp context.CancelCauseFunc) (wait func()) {
	var watching sync.WaitGroup
	for _, n := range nodes {
		watching.Go(func() {
			conn, err := s.of[n.Name].Session(ctx)
			if err != nil {
				return // the comparison will report the error
			}
			defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
			for postgres.Pause(ctx, waitersEvery) == nil {
				got := conn.ExecParams(ctx, `SELECT 1 FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.oid = l.relation
					JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
					WHERE NOT l.granted AND l.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())
					AND n.nspname = $1 AND c.relname = $2 LIMIT 1`, [][]byte{[]byte(table.Schema), []byte(table.Name)}, nil, nil, nil).Read()
				if got.Err != nil {
					return
				}
				if len(got.Rows) > 0 {
					giveUp(errWaited)
					return
				}
			}
		})
	}
	return watching.Wait
}

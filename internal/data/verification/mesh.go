package verification

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/gate"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/permit"
	"healer/internal/data/rowsync"
	"healer/internal/tables"
	"healer/postgres/engine"
	"healer/topology"
)

// Engine is what is asked of the mesh. postgres/engine satisfies it.
type Engine interface {
	tables.Engine
	Unready(ctx context.Context, node, provider string) ([]topology.TableName, error)
	Sending(ctx context.Context, node string) (publications []string, err error)
	Written(ctx context.Context, node string, publications []string) (engine.Format, error)
	Storages(ctx context.Context, node string) (map[string]engine.Storage, error)
	FlushedLSN(ctx context.Context, node string) (topology.LSN, error)
	Barrier(ctx context.Context, pairs []engine.Pair) error
}

// Server opens connections to a node. postgres.Server satisfies it.
type Server interface {
	Session(ctx context.Context) (*pgconn.PgConn, error)
	Replication(ctx context.Context) (*pgconn.PgConn, error)
}

// Mesh is the mesh whose rows are compared.
type Mesh struct {
	Engine  Engine
	Servers map[string]Server
	// Repairs admits repairs, and saves what they replace.
	Repairs *repairs.Gate
	// Last returns the last observation, and why the rows cannot be compared now, if so; Fresh does
	// the same after reading the mesh anew.
	Last  func() (obs topology.Observation, obstacle string)
	Fresh func(ctx context.Context) (obs topology.Observation, obstacle string)
	// instead, if set, is read instead of the Servers.
	instead store
}

func (m Mesh) store() store {
	if m.instead != nil {
		return m.instead
	}
	return servers{m.Servers, m.Repairs.Begin(repairs.Purpose{Work: permit.Drift})}
}

// admit asks the gate before rows are read once more for a repair.
func (m Mesh) admit(ctx context.Context, table rowsync.Spec) error {
	if m.instead != nil {
		return nil
	}
	return m.Repairs.Begin(repairs.Purpose{Work: permit.Drift}).Admit(ctx, gate.Intent{Table: table.Name, Nodes: table.Nodes})
}

// replicated is what the nodes replicate.
type replicated struct {
	at time.Time
	// took is how long it took to read.
	took  time.Duration
	pairs []engine.Pair
	specs specs
}

// specs has what to compare of each table.
type specs map[topology.TableName]rowsync.Spec

// read reads what is replicated between the nodes of an observation. A table has a Problem while one of
// them copies it for the first time, and an Omits for each direction in which it is not replicated: so it is
// until every node subscribes to a new table.
func (m Mesh) read(ctx context.Context, obs topology.Observation) (replicated, error) {
	r := replicated{at: time.Now(), specs: specs{}}
	for _, to := range obs.Nodes {
		for _, from := range obs.Nodes {
			if _, reads := to.From(from.Name); reads {
				r.pairs = append(r.pairs, engine.Pair{From: from.Name, To: to.Name})
			}
		}
	}
	sent := &directions{Engine: m.Engine, got: map[engine.Pair]map[topology.TableName]bool{}}
	all, err := tables.Of(ctx, sent, r.pairs)
	if err != nil {
		return r, err
	}
	copying, err := tables.Copying(ctx, m.Engine, r.pairs)
	for _, s := range all {
		s.Omits = append(s.Omits, sent.missing(s)...)
		r.specs[s.Name] = s
	}
	for name, why := range copying {
		s := r.specs[name] // nothing is known of one that nobody has yet
		s.Name, s.Problem = name, why
		r.specs[name] = s
	}
	r.took = time.Since(r.at)
	return r, err
}

// directions remembers which tables each node receives from which.
type directions struct {
	tables.Engine
	mu  sync.Mutex
	got map[engine.Pair]map[topology.TableName]bool
}

func (d *directions) Replicas(ctx context.Context, node, provider string) ([]engine.Replica, error) {
	all, err := d.Engine.Replicas(ctx, node, provider)
	names := make(map[topology.TableName]bool, len(all))
	for _, r := range all {
		names[r.TableName] = true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.got[engine.Pair{From: provider, To: node}] = names
	return all, err
}

// missing are the directions in which a table is not replicated between its nodes.
func (d *directions) missing(s rowsync.Spec) (out []string) {
	for _, from := range s.Nodes {
		for _, to := range s.Nodes {
			if from != to && !d.got[engine.Pair{From: from, To: to}][s.Name] {
				out = append(out, "the direction from "+from+" to "+to)
			}
		}
	}
	return out
}

// confirm returns an error unless rows of the tables that were found to differ could have been equal: if a node
// was fenced off while they were compared, or copies a table for the first time.
func (m Mesh) confirm(ctx context.Context, names ...topology.TableName) error {
	obs, obstacle := m.Fresh(ctx)
	if obstacle != "" {
		return errors.New(obstacle)
	}
	r, err := m.read(ctx, obs)
	if err != nil {
		return err
	}
	for _, name := range names {
		if why := r.specs[name].Problem; why != "" {
			return errors.New(why)
		}
	}
	return nil
}

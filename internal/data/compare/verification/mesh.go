package verification

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/postgres/engine"
	"healer/topology"
)

// Engine is what this package needs from the mesh. postgres/engine satisfies it.
type Engine interface {
	mesh.Engine
	Sending(ctx context.Context, node string) (publications []string, err error)
	Written(ctx context.Context, node string, publications []string) (engine.Format, error)
	Storages(ctx context.Context, node string) (map[string]engine.Storage, error)
	Conflicts(ctx context.Context, nodes ...string) (string, error)
	FlushedLSN(ctx context.Context, node string) (topology.LSN, error)
}

// Server opens connections to a node. postgres.Server satisfies it.
type Server interface {
	mesh.Server
	Replication(ctx context.Context) (*pgconn.PgConn, error)
}

// Mesh is the mesh whose rows are compared.
type Mesh struct {
	Engine  Engine
	Servers map[string]Server
	// Repairs admits repairs, and saves what they replace.
	Repairs *repairs.Gate
	// Last returns the latest observation and, if rows cannot be compared now, the reason. Fresh does the same with a new
	// observation.
	Last  func() (obs topology.Observation, obstacle string)
	Fresh func(ctx context.Context) (obs topology.Observation, obstacle string)
	// Flows, if set, reports whether one node receives another's changes without delay. Sound reports whether a node is an
	// active member of the mesh.
	Flows func(from, to string) bool
	Sound func(node string) bool
	// instead, if set, replaces the Servers as the source of the nodes' WAL and rows.
	instead store
}

// store returns access to the nodes, for repairs among the given ones; by default among all.
func (m Mesh) store(among ...string) store {
	if m.instead != nil {
		return m.instead
	}
	return servers{m.Servers, m.Repairs.Begin(repairs.Purpose{Work: permit.Drift, Among: among})}
}

// only returns the rows of a set for which keep is true.
func only(set bykey.RowSet, keep func(keyset.Key) bool) bykey.RowSet {
	all := set
	set.Keys, set.Wrote = nil, nil
	for i, key := range all.Keys {
		if keep(key) {
			set.Keys, set.Wrote = append(set.Keys, key), append(set.Wrote, wroteAt(all, i))
		}
	}
	return set
}

// admit asks the gate for permission before the rows are read again for a repair.
func (m Mesh) admit(ctx context.Context, table rowsync.Spec) error {
	if m.instead != nil {
		return nil
	}
	return m.Repairs.Begin(repairs.Purpose{Work: permit.Drift}).Admit(ctx, gate.Intent{Table: table.Name, Nodes: table.Nodes})
}

// replicated is the list of replicated tables, as read at some time.
type replicated struct {
	at time.Time
	// took is how long it took to read.
	took  time.Duration
	group *mesh.Group
	specs specs
}

// stale reports whether the list of replicated tables is old enough to be read again. A list that was slow to read is kept
// longer.
func (r replicated) stale() bool { return time.Since(r.at) >= max(readFor, readPause*r.took) }

// current reports whether no node has written anything since the list was read.
func (r replicated) current(obs topology.Observation) bool {
	return !r.at.IsZero() && slices.EqualFunc(r.group.Seen.Nodes, obs.Nodes, func(was, now topology.NodeState) bool {
		return was.Flushed != 0 && was.Flushed == now.Flushed && was.Identity == now.Identity
	})
}

// specs has what to compare of each table.
type specs map[topology.TableName]rowsync.Spec

// read lists the tables that are replicated between the nodes of an observation. A table has a Problem while its initial copy
// is running on some node. It has an entry in Omits for each direction in which it is not replicated, as happens until every
// node subscribes to a new table.
func (m Mesh) read(ctx context.Context, obs topology.Observation) (replicated, error) {
	r := replicated{at: time.Now(), group: m.group(obs), specs: specs{}}
	tables, err := r.group.Tables(ctx)
	for i, s := range rowsync.Specs(tables) {
		for _, link := range tables[i].Missing() {
			s.Omits = append(s.Omits, "the direction from "+link.From+" to "+link.To)
		}
		r.specs[s.Name] = s
	}
	r.took = time.Since(r.at)
	return r, err
}

// group returns the given nodes of an observation; by default all.
func (m Mesh) group(obs topology.Observation, nodes ...string) *mesh.Group {
	return mesh.New(m.Engine, m.Servers).Group(obs, nodes...)
}

// confirm checks that differences found in these tables are real. It returns an error if there is another explanation: Healer
// disabled the subscriptions to a node during the comparison, an initial copy is running, or what is replicated of a table has
// changed.
func (m Mesh) confirm(ctx context.Context, compared ...rowsync.Spec) error {
	obs, obstacle := m.Fresh(ctx)
	if obstacle != "" {
		return obstruction(obstacle)
	}
	r, err := m.read(ctx, obs)
	if err != nil {
		return err
	}
	for _, was := range compared {
		switch now := r.specs[was.Name]; {
		case now.Problem != "":
			return errors.New(now.Problem)
		case !reflect.DeepEqual(now, was):
			return fmt.Errorf("the comparison of table %s was discarded, because its publications or subscriptions changed while it ran; the agent repeats it later", was.Name)
		}
	}
	return nil
}

package rowsync

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// Permit admits the repairs of a comparison, saves what they replace, and opens the nodes' WAL for evidence.
// *repairs.Repair satisfies it.
type Permit interface {
	Node(n topology.NodeState, connect func(context.Context) (*pgconn.PgConn, error)) Node
	Peer(n topology.NodeState, conn *pgconn.PgConn) bykey.Peer
	// Far reports whether a round trip to the node takes long.
	Far(node string) bool
	// ResolvesDuplicates reports whether a repair may choose between two rows of live nodes with the same unique value.
	ResolvesDuplicates() bool
}

// Mode says whether and how rows are repaired. Unless Options.Repair is set, they are only reported.
type Mode struct {
	Permit Permit
	// If Options.Barrier is nil, the group's own wait for replication is used.
	Options
	// Conflicts decides which version of a row wins; by default the last update. Conflicts, Duplicate and LockTimeout apply
	// only to scopes that consist of keys; see bykey.Policy.
	Conflicts   conflict.Resolution
	Duplicate   func(topology.TableName, keyset.Key) bool
	LockTimeout time.Duration
	// Unrelated lists, by node, the IDs of transactions that wait for confirmation and have written none of the compared rows.
	// The comparison waits until all other commits are visible.
	Unrelated map[string][]uint32
}

// policy converts the mode to the policy for rows that are looked up by key.
func (m Mode) policy() bykey.Policy {
	p := m.Options.policy()
	p.Conflicts, p.Duplicate, p.LockTimeout = m.Conflicts, m.Duplicate, m.LockTimeout
	return p
}

// Scope is the rows to compare: All, Tables, Touched, Gap or Rows.
type Scope interface {
	compare(ctx context.Context, g *mesh.Group, m Mode) (Outcome, error)
}

// Run compares the rows of a scope on the nodes of a group, and repairs them if the mode says so. It never writes to a table
// whose initial copy is still running on one of the nodes.
//
// An error means that the comparison was cut short, and the Outcome holds what was found until then. Differing rows are not an
// error; see Outcome.Err.
func Run(ctx context.Context, g *mesh.Group, scope Scope, m Mode) (Outcome, error) {
	if m.Barrier == nil {
		m.Barrier = g.Barrier
	}
	if m.Replicated == nil {
		m.Replicated = replicatedIn(ctx, g)
	}
	m.Barrier = untilVisible(g, m)
	m.Repairing = unlessCutOff(g, unlessCopying(g, m.Repairing))
	return scope.compare(ctx, g, m)
}

// CodeCopying is the code of the fault for a table whose initial copy is not finished.
const CodeCopying = "table_copying"

// Copying returns the fault for a table whose initial copy is not finished. why is the value of mesh.Table.Copying.
func Copying(table topology.TableName, why string) error {
	return codes.New(CodeCopying).Transient().Errorf("table %s: %s", table.String(), why)
}

// unlessCopying wraps a Repairing callback with a check that the table is not being copied. The check runs before each repair,
// because a scope need not come from the group's list of tables, and a copy may have started since that list was read.
func unlessCopying(g *mesh.Group, then func(context.Context, bykey.RowSet) error) func(context.Context, bykey.RowSet) error {
	return func(ctx context.Context, rows bykey.RowSet) error {
		switch why, err := g.Copying(ctx, rows.Table); {
		case err != nil:
			return err
		case why != "":
			return Copying(rows.Table, why)
		case then != nil:
			return then(ctx, rows)
		}
		return nil
	}
}

// unlessCutOff wraps a Repairing callback with a check for changes that the barrier has not waited for: those of a dropped
// subscription whose slot remains, and of a node that has been fenced meanwhile.
func unlessCutOff(g *mesh.Group, then func(context.Context, bykey.RowSet) error) func(context.Context, bykey.RowSet) error {
	return func(ctx context.Context, rows bykey.RowSet) error {
		if err := mesh.Undelivered(g.Seen, g.Missing); err != nil {
			return err
		}
		if err := g.NewFence(ctx); err != nil {
			return err
		}
		return then(ctx, rows)
	}
}

// All returns the Scope of every table that the group replicates.
func All() Scope { return allTables{} }

type allTables struct{}

func (allTables) compare(ctx context.Context, g *mesh.Group, m Mode) (Outcome, error) {
	tables, err := g.Tables(ctx)
	if err != nil {
		return Outcome{}, err
	}
	return Tables(Specs(tables)...).compare(ctx, g, m)
}

// Specs returns a Spec for each replicated table. For a table whose initial copy is still running, Problem says so.
func Specs(tables []mesh.Table) []Spec {
	specs := make([]Spec, len(tables))
	for i, t := range tables {
		specs[i] = Spec{Name: t.Name, Nodes: t.Nodes, Columns: t.Columns, Filters: t.Filters, Omits: t.Omits, Problem: t.Copying}
	}
	return specs
}

// Tables returns the Scope of some tables, or of some rows in each; see Specs.
func Tables(specs ...Spec) Scope { return someTables(specs) }

type someTables []Spec

func (specs someTables) compare(ctx context.Context, g *mesh.Group, m Mode) (Outcome, error) {
	report, jobs, err := runOf(g, m).scanTables(ctx, specs)
	res := outcomeOf(report)
	for i, j := range jobs {
		switch t := report.Tables[i]; {
		case j.leave:
			res.Skipped = append(res.Skipped, Skipped{Table: j.spec.Name, Kind: SkippedPartial, Why: t.Notes[len(t.Notes)-1]})
		case t.Problem != "":
			skipped := Skipped{Table: j.spec.Name, Kind: SkippedFailed, Why: t.Problem}
			if err == nil {
				err = skipped.explain(ctx, g)
			}
			res.Skipped = append(res.Skipped, skipped)
		}
	}
	return res, err
}

// runOf returns a comparison of the group's nodes that opens its own sessions.
func runOf(g *mesh.Group, m Mode) *run {
	nodes := make([]Node, len(g.Nodes))
	for i, n := range g.Nodes {
		nodes[i] = m.Permit.Node(n, func(ctx context.Context) (*pgconn.PgConn, error) { return g.Session(ctx, n.Name) })
	}
	r := newRun(nodes, m.Options)
	r.leastDense, r.resolvesDuplicates = leastDenseOn(g.Names(), m.Permit), m.Permit.ResolvesDuplicates()
	return r
}

// peersOf returns the group's nodes, each with a session. The caller must call release, even after an error.
func peersOf(ctx context.Context, g *mesh.Group, permit Permit) (peers []bykey.Peer, release func(), err error) {
	conns, release, err := g.Sessions(ctx)
	if err != nil {
		return nil, release, err
	}
	for i, n := range g.Nodes {
		peers = append(peers, permit.Peer(n, conns[i]))
	}
	return peers, release, nil
}

// Rows returns the Scope of exactly these rows, most of which are expected to be equal. on returns the nodes that have a
// table; if it is nil, all do. No two sets may name the same table, and Deleted or Fork may be set only if there is just one
// set. Options.Found is called for the rows that are not equal.
func Rows(on func(topology.TableName) []string, sets ...bykey.RowSet) Scope {
	return someRows{on, sets}
}

type someRows struct {
	on   func(topology.TableName) []string
	sets []bykey.RowSet
}

func (s someRows) compare(ctx context.Context, g *mesh.Group, m Mode) (Outcome, error) {
	began := time.Now()
	peers, release, err := peersOf(ctx, g, m.Permit)
	defer release()
	if err != nil {
		return Outcome{}, err
	}
	found, err := s.lookUp(ctx, s.having(peers), m)
	report := newReport(m.Options, g.Names(), began)
	for i, rows := range found {
		set := s.sets[i]
		t := Table{Table: set.Table.String(), Key: set.KeyColumns, Rows: sameCount(report.Nodes, int64(len(set.Keys)))}
		for _, row := range rows {
			d := DifferenceOf(set.Table, row)
			t.count(d)
			report.list(&t, d, m.complete().MaxDifferences)
			if m.Found != nil {
				m.Found(set, row)
			}
		}
		report.Tables = append(report.Tables, t)
	}
	report.end(err)
	return outcomeOf(report), err
}

// having returns the peers that have at least one of the tables, with Peer.Tables set to those that each has.
func (s someRows) having(peers []bykey.Peer) (some []bykey.Peer) {
	if s.on == nil {
		return peers
	}
	for _, peer := range peers {
		for _, set := range s.sets {
			if slices.Contains(s.on(set.Table), peer.Node) {
				peer.Tables = append(peer.Tables, set.Table)
			}
		}
		if peer.Tables != nil {
			some = append(some, peer)
		}
	}
	return some
}

func (s someRows) lookUp(ctx context.Context, peers []bykey.Peer, m Mode) ([][]bykey.Divergence, error) {
	if len(s.sets) != 1 || len(s.sets[0].Deleted) == 0 && s.sets[0].Fork == nil {
		policy := m.policy()
		if m.Permit.ResolvesDuplicates() {
			policy = bykey.WithDuplicateResolution(policy)
		}
		if !m.Exact {
			policy = bykey.WithHashes(policy)
		}
		return bykey.CompareSets(ctx, peers, s.sets, m.Barrier, policy)
	}
	rows, err := bykey.CompareRows(ctx, peers, s.sets[0], m.Barrier, m.policy())
	return [][]bykey.Divergence{rows}, err
}

func sameCount(nodes []string, rows int64) map[string]int64 {
	counts := make(map[string]int64, len(nodes))
	for _, n := range nodes {
		counts[n] = rows
	}
	return counts
}

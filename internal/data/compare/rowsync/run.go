package rowsync

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/keyset"
	"healer/internal/mesh"
	"healer/topology"
)

// Permit admits the repairs of a comparison, saves what they replace, and opens the nodes' WAL for evidence.
// *repairs.Repair satisfies it.
type Permit interface {
	Node(n topology.NodeState, connect func(context.Context) (*pgconn.PgConn, error)) Node
	Peer(n topology.NodeState, conn *pgconn.PgConn) bykey.Peer
	// Far reports whether a round trip to the node takes long.
	Far(node string) bool
	// Duels reports whether a repair may choose between two rows of live nodes with the same unique value.
	Duels() bool
}

// Mode says whether rows are repaired, and how. Unless Options.Repair is set they are only reported.
type Mode struct {
	Permit Permit
	// Options without a Barrier use the group's.
	Options
	// Conflicts decides which version of a row wins: the last update by default. It, Duplicate and LockTimeout are
	// for scopes of keys; see bykey.Policy.
	Conflicts   conflict.Resolution
	Duplicate   func(topology.TableName, keyset.Key) bool
	LockTimeout time.Duration
}

// policy is the mode for rows that are looked up by their keys.
func (m Mode) policy() bykey.Policy {
	return bykey.Policy{
		Rounds: m.Rounds, ReportOnly: !m.Repair, Conflicts: m.Conflicts, Contested: m.Contested, Source: m.Source, Strict: m.Strict,
		Prefer: m.Prefer, Duplicate: m.Duplicate, Replaced: m.Replaced, LockTimeout: m.LockTimeout, Repairing: m.Repairing,
		NewTables: m.NewTables,
	}
}

// Scope is the rows to compare: All, Tables, Touched, Gap or Rows.
type Scope interface {
	compare(ctx context.Context, g *mesh.Group, m Mode) (Outcome, error)
}

// Run compares the rows of a scope on the nodes of a group, and repairs them if the mode says so. It never writes
// to a table that one of the nodes is still copying.
//
// An error means that the comparison broke off; the Outcome has what was found until then. Rows that differ are no
// error: see Outcome.Err.
func Run(ctx context.Context, g *mesh.Group, scope Scope, m Mode) (Outcome, error) {
	if m.Barrier == nil {
		m.Barrier = g.Barrier
	}
	m.Repairing = unlessCopying(g, m.Repairing)
	return scope.compare(ctx, g, m)
}

// CodeCopying is the code of the fault for a table whose initial copy is not finished.
const CodeCopying = "table_copying"

// Copying is the fault for a table whose initial copy is not finished; why is its mesh.Table.Copying.
func Copying(table topology.TableName, why string) error {
	return &topology.Fault{
		Class: topology.Transient, Code: CodeCopying, Err: errors.New("table " + table.String() + ": " + why),
		Hint: "its rows are compared when the copy has ended",
	}
}

// unlessCopying asks before each repair, because a scope need not come from the group's list of tables, and a copy
// may have begun since that was read.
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

// All is every table that the group replicates.
func All() Scope { return allTables{} }

type allTables struct{}

func (allTables) compare(ctx context.Context, g *mesh.Group, m Mode) (Outcome, error) {
	tables, err := g.Tables(ctx)
	if err != nil {
		return Outcome{}, err
	}
	return Tables(Specs(tables)...).compare(ctx, g, m)
}

// Specs returns what to compare of replicated tables. One that is being copied has that as its Problem.
func Specs(tables []mesh.Table) []Spec {
	specs := make([]Spec, len(tables))
	for i, t := range tables {
		specs[i] = Spec{Name: t.Name, Nodes: t.Nodes, Columns: t.Columns, Filters: t.Filters, Omits: t.Omits, Problem: t.Copying}
	}
	return specs
}

// Tables is some tables, or some rows of each; see Specs.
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
	r.leastDense, r.duels = leastDenseOn(g.Names(), m.Permit), m.Permit.Duels()
	return r
}

// peersOf returns the group's nodes with a session each. The caller calls release, also after an error.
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

// Rows is exactly these rows, of which most are expected to be equal. on returns the nodes that have a table; nil
// means all. No two sets may have the same table, and only a single one may have Deleted or a Fork. Options.Found
// gets those that are not equal.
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

// having returns the peers that have one of the tables, each with its own.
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
		if m.Permit.Duels() {
			policy = bykey.WithDuels(policy)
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

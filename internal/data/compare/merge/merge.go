// Package merge joins two histories of the same tables: that of a node which was promoted or restored without its
// last transactions, and that of the other nodes. All of them may be written to meanwhile.
//
// Its caller stops and starts the subscriptions: Survey and Apart come while the two sides do not read from each
// other, Joined once they do again. A merge keeps nothing durable but saved rows. If it is interrupted, a new one
// begins with Survey, and finds less to do.
package merge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs"
	"healer/internal/mesh"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Options say what is merged.
type Options struct {
	// Node is the one with the other history.
	Cluster, Node string
	Engine        *engine.Engine
	Servers       map[string]*postgres.Server
	Repair        *repairs.Repair
	// Tables are the replicated ones, Sends the publications through which each node is read.
	Tables []rowsync.Spec
	Sends  map[string][]string
	// Prefer is the node whose rows stand where there is no evidence. Keep is a node of the side whose rows stand
	// where the two histories do not fit together. Both may be empty.
	Prefer, Keep string
	// Replaced is the file for the losing versions of rows that both sides have written.
	Replaced string
	// FullScan compares whole tables even where the logs name the rows.
	FullScan bool
	// DryRun is set if nothing follows Survey. The sides may then still read from each other.
	DryRun bool
	// Barrier waits until changes have passed between pairs of the other nodes. CatchUp limits a wait for a log.
	Barrier func(context.Context, []engine.Pair) error
	CatchUp time.Duration
	// Watch shows the progress of a comparison until end is called. It may be nil.
	Watch func() (progress func(rowsync.Progress), end func())
}

// Merge is one attempt. It has to be closed.
type Merge struct {
	Options
	seen  topology.Observation
	peers []string
	// group is all nodes, with the links that deliver now. barrier waits for these.
	group   *mesh.Group
	barrier mesh.Barrier
	report  Report

	catalog *catalog
	specs   map[topology.TableName]rowsync.Spec
	keys    map[topology.TableName]tableKey
	// receives has the tables that the node is subscribed to, behind those without a key of which some rows have been
	// written too often to be merged.
	receives, behind map[topology.TableName]bool

	ledger *ledger
	away   conflict.Return
	// What was committed before since has been surveyed, what before merged is on both sides.
	since, merged time.Time
	// written is nil if the logs cannot be followed: then all tables are compared again.
	written *written

	// rows are those that differ and are still to be written, and equal ones that are related to them. doubts
	// describes undecided ones.
	rows   map[rowID]*row
	doubts map[rowID]string
	// left are the rows that may differ on purpose.
	left         map[rowID]bool
	births       births
	transactions transactions
	// misled are the survivors that have applied a change of the node to a row that it never had.
	misled map[string]bool
	// listed are the report's hazards. partialDone is how many of its partial transactions are written.
	listed      map[hazard]bool
	partialDone int
}

// New fails if the file for replaced rows could not be written. It asks no server.
func New(o Options) (m *Merge, err error) {
	if o.Watch == nil {
		o.Watch = func() (func(rowsync.Progress), func()) { return nil, func() {} }
	}
	m = &Merge{
		Options: o, report: Report{Repaired: map[string]Change{}, Assumed: map[string]int{}},
		catalog: &catalog{node: o.Node},
		specs:   map[topology.TableName]rowsync.Spec{}, keys: map[topology.TableName]tableKey{}, behind: map[topology.TableName]bool{},
		rows: map[rowID]*row{}, doubts: map[rowID]string{}, births: newBirths(), left: map[rowID]bool{},
		transactions: transactions{}, misled: map[string]bool{}, listed: map[hazard]bool{},
	}
	for _, s := range o.Tables {
		m.specs[s.Name] = s
	}
	if !o.DryRun {
		m.report.Replaced, err = openReplacedRows(o.Replaced)
	}
	return m, err
}

// Report is what was found and done so far, also after an error.
func (m *Merge) Report() Report {
	r := m.report
	if saved := m.Repair.Saved(); saved != nil {
		r.repair = saved.ID
	}
	return r
}

// Close ends the sessions.
func (m *Merge) Close(ctx context.Context) error {
	m.unfollow(ctx)
	m.catalog.lookups.Close(ctx)
	if m.DryRun {
		return nil
	}
	return m.report.Replaced.close()
}

// Survey finds out what differs and which side stands, and changes no row. It fails with a permanent fault,
// rows_undecided or integrity_at_risk, if a person has to choose; a dry run only reports that. seen must have been
// read after the sides stopped reading from each other.
func (m *Merge) Survey(ctx context.Context, seen topology.Observation) (err error) {
	m.seen, m.peers = seen, slices.DeleteFunc(seen.Names(), func(n string) bool { return n == m.Node })
	m.group = mesh.New(m.Engine, m.Servers).Group(seen).Where(func(link engine.Pair, _ topology.Subscription) bool {
		return link.From != m.Node && link.To != m.Node
	})
	m.barrier = func(ctx context.Context) error { return m.Barrier(ctx, m.group.Links) }
	if err := m.begin(ctx); err != nil {
		return err
	}
	specs, err := m.sinceFork(ctx)
	if err != nil {
		return err
	}
	report, err := m.survey(ctx, specs)
	if err != nil {
		return err
	}
	m.report.RowsCompared = report.Rows
	for _, t := range report.Tables {
		for _, n := range t.Notes {
			m.note("table %s: %s", t.Table, n)
		}
	}
	if len(m.misled) > 0 && m.DryRun {
		m.note("before the fence, changes of %s have hit other rows with the same keys; these would be put back first, and are not counted here", m.Node)
	}
	err = m.check(ctx)
	if f, ok := errors.AsType[*topology.Fault](err); ok && m.DryRun && (f.Code == IntegrityAtRisk || f.Code == bykey.RowsUndecided) {
		m.note("it would stop as %s: %s", f.Code, f.Hint)
		return nil
	}
	return err
}

// begin reads what all passes go by.
func (m *Merge) begin(ctx context.Context) (err error) {
	if m.unfollow(ctx); !m.DryRun {
		if err := m.tryToFollow(ctx); err != nil {
			return err
		}
	}
	if m.since, err = m.committed(ctx); err != nil {
		return err
	}
	// What one survivor has applied of another is looked for on the node.
	if err := m.barrier(ctx); err != nil {
		return err
	}
	m.catalog.lookups.Close(ctx)
	m.catalog.lookups = rowsync.NewLookups(m.nodes())
	return parallel.All(
		func() error { return m.catalog.read(ctx, m.Tables) },
		func() error { return m.subscribed(ctx) },
		func() error { return m.part(ctx) },
	)
}

// After a pass that took longer than quickPass, enough may have been written for another one, up to mostPasses.
const quickPass, mostPasses = time.Second, 2

// Apart makes the rows equal, and then those that were written meanwhile. It may fail like Survey.
func (m *Merge) Apart(ctx context.Context) (err error) {
	if err := m.revertMisdirected(ctx); err != nil {
		return err
	}
	for range mostPasses {
		began := time.Now()
		if m.since, err = m.committed(ctx); err != nil {
			return err
		}
		if err := m.pass(ctx, false); err != nil {
			return err
		}
		if m.merged = m.since; time.Since(began) < quickPass {
			break
		}
	}
	return nil
}

// Joined makes equal what was written since the last call of it or of Apart, while all nodes read from each other.
// seen has the new subscriptions, and applied waits for all of them. It may fail like Survey.
func (m *Merge) Joined(ctx context.Context, seen topology.Observation, applied mesh.Barrier) error {
	m.seen, m.group, m.barrier = seen, mesh.New(m.Engine, m.Servers).Group(seen), applied
	m.ledger.separate = false
	if err := applied(ctx); err != nil {
		return err
	}
	return m.pass(ctx, true)
}

// pass surveys what was written since the last one, and writes all that is due if it fits together. Rows that depend on
// no other row need no survey.
func (m *Merge) pass(ctx context.Context, last bool) (err error) {
	defer func() {
		if err != nil {
			m.unfollow(ctx) // another attempt would not get these rows again
		}
	}()
	var checked, plain []rowsync.Spec
	for _, s := range m.sinceThen(ctx) {
		if m.catalog.constrained[s.Name] || len(s.Omits) > 0 {
			checked = append(checked, s)
		} else {
			plain = append(plain, s)
		}
	}
	if _, err := m.survey(ctx, checked); err != nil {
		return err
	}
	if err := m.check(ctx); err != nil {
		return err
	}
	m.partialDone, m.transactions = len(m.report.Partial), transactions{}
	return m.write(ctx, plain, last)
}

func (m *Merge) nodes() (out []rowsync.Node) {
	for _, n := range m.seen.Nodes {
		out = append(out, m.Repair.Node(n, m.Servers[n.Name].Session))
	}
	return out
}

func (m *Merge) sideOf(node string) conflict.Side {
	if node == m.Node {
		return conflict.Returned
	}
	return conflict.Survivors
}

// nodeOf returns a node of a side that has the table; empty for neither.
func (m *Merge) nodeOf(side conflict.Side, table topology.TableName) string {
	nodes := m.specs[table].Nodes
	if i := slices.IndexFunc(nodes, func(n string) bool { return m.sideOf(n) == side }); i >= 0 {
		return nodes[i]
	}
	return ""
}

// holder returns a node that has a side's version of a row, or lacks the row as that side does; empty for neither.
func (m *Merge) holder(id rowID, side conflict.Side) string {
	if r := m.rows[id]; side == conflict.Survivors && r.survivor != "" {
		return r.survivor
	}
	return m.nodeOf(side, id.table)
}

// committed is a time before which everything committed on any node can be seen there.
func (m *Merge) committed(ctx context.Context) (at time.Time, err error) {
	for _, n := range m.seen.Names() {
		t, err := m.Engine.Committed(ctx, n)
		if err != nil {
			return at, err
		}
		if at.IsZero() || t.Before(at) {
			at = t
		}
	}
	return at, nil
}

func (m *Merge) note(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(m.report.Notes, note) {
		m.report.Notes = append(m.report.Notes, note)
	}
}

func known(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return &t
}

// Package merge reconciles two histories of the same tables: that of a node which was promoted or restored without its last
// transactions (the returned node), and that of the other nodes (the survivors). The point at which they diverge is the fork.
// Clients may write to all nodes meanwhile.
//
// The caller stops and starts the subscriptions. It calls Survey and Apart while the two sides do not replicate from each
// other, and Joined once they do again. The only durable state is the saved rows. After an interruption, a new Reconciliation
// starts again with Survey, and finds less to do.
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

// Options describe what is reconciled.
type Options struct {
	// Node is the returned node.
	Cluster, Node string
	Engine        *engine.Engine
	Servers       map[string]*postgres.Server
	Repair        *repairs.Repair
	// Tables are the replicated tables. Sends holds, for each node, the publications to which the others subscribe.
	Tables []rowsync.Spec
	Sends  map[string][]string
	// Prefer names the node whose rows win when there is no evidence. Keep names a node of the side whose rows win where the
	// two histories are incompatible. Both may be empty.
	Prefer, Keep string
	// Replaced is the file for the losing versions of rows that both sides have written.
	Replaced string
	// FullScan compares whole tables even if the WAL shows which rows were changed.
	FullScan bool
	// DryRun is set if only Survey is called. The sides may then still be replicating from each other.
	DryRun bool
	// Barrier waits until the given links between survivors have caught up. CatchUp limits each wait for WAL to be decoded.
	Barrier func(context.Context, []engine.Pair) error
	CatchUp time.Duration
	// Watch shows the progress of a comparison until end is called. It may be nil.
	Watch func() (progress func(rowsync.Progress), end func())
}

// Reconciliation is one attempt to reconcile the histories. The caller must close it.
type Reconciliation struct {
	Options
	seen  topology.Observation
	peers []string
	// group is all nodes, with the links that currently replicate. barrier waits for those links.
	group   *mesh.Group
	barrier mesh.Barrier
	report  Report

	catalog *catalog
	specs   map[topology.TableName]rowsync.Spec
	keys    map[topology.TableName]tableKey
	// receives holds the tables to which the node subscribes. behind holds the tables without a key in which some rows were
	// written too often to be reconciled.
	receives, behind map[topology.TableName]bool

	ledger *ledger
	away   conflict.Return
	// Everything committed before since has been surveyed, and everything before reconciledUntil is on both sides.
	since, reconciledUntil time.Time
	// written is nil if the nodes' WAL cannot be followed. Every pass of the reconciliation then compares all tables.
	written *written

	// rows holds the differing rows that are still to be written, and equal rows related to them. doubts describes the
	// undecided ones.
	rows   map[rowID]*row
	doubts map[rowID]string
	// left are the rows that may differ on purpose.
	left             map[rowID]bool
	insertsSinceFork insertsSinceFork
	transactions     transactions
	// misled holds the survivors that have applied one of the node's changes to a row that the node never had; see misdirected.go.
	misled map[string]bool
	// listed holds the hazards that are already in the report. partialDone is how many of the report's partial transactions
	// belong to completed passes.
	listed      map[hazard]bool
	partialDone int
}

// New returns a Reconciliation, without querying any server. It fails if the file for replaced rows is not writable.
func New(o Options) (m *Reconciliation, err error) {
	if o.Watch == nil {
		o.Watch = func() (func(rowsync.Progress), func()) { return nil, func() {} }
	}
	m = &Reconciliation{
		Options: o, report: Report{Repaired: map[string]Change{}, Assumed: map[string]int{}},
		catalog: &catalog{node: o.Node},
		specs:   map[topology.TableName]rowsync.Spec{}, keys: map[topology.TableName]tableKey{}, behind: map[topology.TableName]bool{},
		rows: map[rowID]*row{}, doubts: map[rowID]string{}, insertsSinceFork: newInsertsSinceFork(), left: map[rowID]bool{},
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

// Report returns what has been found and done so far. It is valid after an error too.
func (m *Reconciliation) Report() Report {
	r := m.report
	if saved := m.Repair.Saved(); saved != nil {
		r.repair = saved.ID
	}
	return r
}

// Close ends the sessions.
func (m *Reconciliation) Close(ctx context.Context) error {
	m.unfollow(ctx)
	m.catalog.lookups.Close(ctx)
	if m.DryRun {
		return nil
	}
	return m.report.Replaced.close()
}

// Survey finds out which rows differ and which side wins each, without changing any row. If an operator has to choose, it
// fails with the permanent fault rows_undecided or integrity_at_risk; a dry run only reports that. seen must have been
// observed after replication between the sides was stopped.
func (m *Reconciliation) Survey(ctx context.Context, seen topology.Observation) (err error) {
	if err := m.begin(ctx, seen); err != nil {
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
	if len(m.withSums()) > 0 && m.DryRun {
		m.note("delta-apply columns are corrected once replication has resumed, and are not counted here")
	}
	if len(m.misled) > 0 && m.DryRun {
		m.note("before replication from %s was stopped, its changes were applied to different rows with the same keys; those rows would be restored first, and are not counted here", m.Node)
	}
	err = m.check(ctx)
	if f, ok := errors.AsType[*topology.Fault](err); ok && m.DryRun && (f.Code == IntegrityAtRisk || f.Code == bykey.RowsUndecided) {
		m.note("without --dry-run it would stop as %s: %s", f.Code, f.Hint)
		return nil
	}
	return err
}

// begin reads the information that all passes need.
func (m *Reconciliation) begin(ctx context.Context, seen topology.Observation) (err error) {
	m.seen, m.peers = seen, slices.DeleteFunc(seen.Names(), func(n string) bool { return n == m.Node })
	m.group = mesh.New(m.Engine, m.Servers).Group(seen).Where(func(link engine.Pair, _ topology.Subscription) bool {
		return link.From != m.Node && link.To != m.Node
	})
	m.barrier = func(ctx context.Context) error { return m.Barrier(ctx, m.group.Links) }
	m.unfollow(ctx)
	if !m.DryRun {
		if err := m.tryToFollow(ctx); err != nil {
			return err
		}
	}
	m.since, err = m.committed(ctx)
	if err != nil {
		return err
	}
	// Let the survivors catch up with each other first: the node is checked for what one survivor has applied from another.
	if err := m.barrier(ctx); err != nil {
		return err
	}
	m.catalog.lookups.Close(ctx)
	m.catalog.lookups = rowsync.NewLookups(m.nodes())
	return parallel.All(
		func() error { return m.catalog.read(ctx, m.Tables) },
		func() error { return m.subscribed(ctx) },
		func() error { return m.readLedger(ctx) },
	)
}

// If a pass took longer than quickPass, enough may have been written meanwhile to justify another, up to mostPasses in all.
const quickPass, mostPasses = time.Second, 2

// Apart repairs the differing rows while the sides are disconnected, and then the rows that were written meanwhile. It may
// fail like Survey.
func (m *Reconciliation) Apart(ctx context.Context) (err error) {
	if err := m.revertMisdirected(ctx); err != nil {
		return err
	}
	for range mostPasses {
		began := time.Now()
		m.since, err = m.committed(ctx)
		if err != nil {
			return err
		}
		if err := m.pass(ctx, false); err != nil {
			return err
		}
		m.reconciledUntil = m.since
		if time.Since(began) < quickPass {
			break
		}
	}
	return nil
}

// Joined repairs the rows written since the last call of Apart or Joined, once all nodes replicate from each other again. seen
// must include the new subscriptions, and applied must wait for all of them. It may fail like Survey.
func (m *Reconciliation) Joined(ctx context.Context, seen topology.Observation, applied mesh.Barrier) error {
	m.seen, m.group, m.barrier = seen, mesh.New(m.Engine, m.Servers).Group(seen), applied
	m.ledger.separate = false
	if err := applied(ctx); err != nil {
		return err
	}
	if err := m.pass(ctx, true); err != nil {
		return err
	}
	return m.correctSums(ctx)
}

// pass surveys the rows written since the last pass, and writes all pending repairs unless that would violate a constraint.
// Rows that depend on no other row need no survey.
func (m *Reconciliation) pass(ctx context.Context, last bool) (err error) {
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

func (m *Reconciliation) nodes() (out []rowsync.Node) {
	for _, n := range m.seen.Nodes {
		out = append(out, m.Repair.Node(n, m.Servers[n.Name].Session))
	}
	return out
}

func (m *Reconciliation) sideOf(node string) conflict.Side {
	if node == m.Node {
		return conflict.Returned
	}
	return conflict.Survivors
}

// nodeOf returns a node of a side that has the table; empty for neither.
func (m *Reconciliation) nodeOf(side conflict.Side, table topology.TableName) string {
	nodes := m.specs[table].Nodes
	if i := slices.IndexFunc(nodes, func(n string) bool { return m.sideOf(n) == side }); i >= 0 {
		return nodes[i]
	}
	return ""
}

// holder returns a node that has a side's version of a row, or lacks the row as that side does. It returns "" for the side
// neither.
func (m *Reconciliation) holder(id rowID, side conflict.Side) string {
	if r := m.rows[id]; side == conflict.Survivors && r.survivor != "" {
		return r.survivor
	}
	return m.nodeOf(side, id.table)
}

// committed returns a time such that every earlier commit on any node is already visible on that node.
func (m *Reconciliation) committed(ctx context.Context) (at time.Time, err error) {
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

func (m *Reconciliation) note(format string, args ...any) {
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

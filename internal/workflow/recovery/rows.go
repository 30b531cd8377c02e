package recovery

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/internal/rules/term"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// checkRows reports the step as done only if this run has compared the rows itself, because there is no durable record of that.
func (r *Run) checkRows(_ context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	l, err := r.laggardOf(p, s)
	if err != nil {
		return false, "", err
	}
	if at, held := l.Progress(); !l.Equal() || !held || at < l.To {
		return false, "", nil
	}
	return true, fmt.Sprintf("the rows on %s equal those on %s, up to LSN %s", l.Target, l.Source, l.To), nil
}

// applyRows closes a gap by copying rows instead of replaying transactions. The apply session holds the lock
// and the replication origin throughout. Only when all tables have been compared and are equal does a single
// commit advance the target's progress.
//
// If the run is killed before that commit, some rows are written, but the progress and the gap mark (the record on the target
// that its recovery is unfinished) still show an open gap, and a later replay finds those rows already in their final state. If
// it is killed afterwards, the gap mark causes the rows to be compared again.
func (r *Run) applyRows(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	l, err := r.laggardOf(p, s)
	if err != nil {
		return executor.Result{}, err
	}
	if err := r.checkProgressCommitted(ctx, p, l.Source); err != nil {
		return executor.Result{}, err
	}
	session, err := r.gaps.Acquire(ctx, p, l)
	if err != nil {
		return executor.Result{}, err
	}
	if err := r.checkPreparedXacts(ctx, p, l); err != nil {
		return executor.Result{}, err
	}
	if _, err := r.engine.MarkGap(ctx, l.Target, p.Node, l.From, l.To); err != nil {
		return executor.Result{}, err
	}
	r.comparing.Lock()
	defer r.comparing.Unlock()
	report, deleted, err := r.compareTables(ctx, p, l)
	if err != nil {
		return executor.Result{}, err
	}
	res := executor.Result{
		Evidence: rowsEvidence(p, l, report, deleted, session.Progress()),
		Figures: map[string]int64{
			executor.FigureCompared: report.Rows, executor.FigureRepaired: report.Repaired, "rows_differing": report.Differing,
		},
	}
	if report.Result != rowsync.Equal {
		return res, notEqual(p, l, report)
	}
	_, sub, err := r.Subscription(l.Source, p.Node)
	if err != nil {
		return res, err
	}
	last, err := r.engine.LastCommit(ctx, l.Source, sub)
	if err != nil {
		return res, err
	}
	if err := session.Stand(ctx, l.To, last); err != nil {
		l.Broken(context.WithoutCancel(ctx))
		return res, postgres.Wrap(l.Target, err)
	}
	l.SetEqual()
	return res, nil
}

// asRows returns the plan changed so that target gets rows instead of transactions, because the source's WAL
// does not have the gap.
func asRows(p planner.Plan, target string) planner.Plan {
	p.Lanes = slices.Clone(p.Lanes)
	for i := range p.Lanes {
		p.Lanes[i].Rows = p.Lanes[i].Rows || p.Lanes[i].Target == target
	}
	return p
}

// rowsScope is what has to be compared to close a gap by copying rows.
type rowsScope struct {
	group   *mesh.Group
	specs   []rowsync.Spec
	deleted *bykey.Deletion
}

// scopeOfRows determines what to compare, and refuses a gap that cannot be closed by copying rows. It changes
// nothing, so a dry run calls it too.
func (r *Run) scopeOfRows(ctx context.Context, p planner.Plan, l *gap.Laggard) (rowsScope, error) {
	var nodes []string
	for _, name := range p.Survivors {
		if lane, lags := p.Lane(name); lags && !lane.Rows {
			continue
		}
		state, _, err := r.Subscription(name, p.Node)
		if err != nil {
			return rowsScope{}, err
		}
		if err := noDeltaColumns(state); err != nil {
			return rowsScope{}, err
		}
		nodes = append(nodes, name)
	}
	g := r.Group(nodes...)
	specs, err := step.CompleteTables(ctx, g)
	if err != nil {
		return rowsScope{}, err
	}
	if err := r.checkTablesComparable(ctx, p, l, specs); err != nil {
		return rowsScope{}, err
	}
	deleted, err := r.deletion(ctx, p, l)
	return rowsScope{g, specs, deleted}, err
}

// compareTables compares all tables of the survivors, and makes their rows equal. Laggards that get
// transactions are left out, because those must come in order.
func (r *Run) compareTables(ctx context.Context, p planner.Plan, l *gap.Laggard) (rowsync.Report, *bykey.Deletion, error) {
	scope, err := r.scopeOfRows(ctx, p, l)
	if err != nil {
		return rowsync.Report{}, nil, err
	}
	deleted := scope.deleted
	var known []bykey.Deletion
	if deleted != nil {
		known = append(known, *deleted)
	}
	resolution, err := r.Resolution(ctx, p.Survivors)
	if err != nil {
		return rowsync.Report{}, nil, err
	}
	var winner rowsync.Winner = rowsync.ByEvidence{Contested: resolution == conflict.Stop, Strict: r.Repair.Automatic()}
	if source := sourceAgainstTails(p, r.trusted(p.Survivors), term.Latest(r.Observation())); source != "" {
		winner = rowsync.Successor(source)
	}
	// Clients also write on the laggards that are left out.
	inbound := r.Group(p.Survivors...).Where(func(link engine.Pair, _ topology.Subscription) bool {
		return slices.Contains(scope.group.Names(), link.To)
	})
	// Conflicts is for a Compare that replaces the winner by an operator's.
	res, err := r.options.Compare(ctx, scope.group, rowsync.Tables(scope.specs...), rowsync.Mode{Permit: r.Repair, Conflicts: resolution, Options: rowsync.Options{
		Cluster: p.Cluster, Repair: true, Winner: winner, Deleted: known,
		Repairing: step.MarkUnsent(r.engine, p),
		Barrier:   r.waiter.Barrier(wait.Options{Nodes: p.Survivors, CompareLater: true}, inbound.Links),
	}})
	return res.Report, deleted, postgres.Wrap(l.Target, err)
}

// noDeltaColumns refuses a node with delta-apply columns, where a change is added to the value instead of replacing it.
func noDeltaColumns(n topology.NodeState) error {
	i := slices.IndexFunc(n.Findings, func(f topology.Finding) bool { return f.Code == engine.UncarriedTables })
	if i < 0 {
		return nil
	}
	return codes.New("rows_uncovered").On(n.Name).
		Remedy("reload the data of the lagging node from another surviving node").
		Errorf("%s", n.Findings[i].Detail)
}

// checkTablesComparable checks that a comparison of rows can bring the lagging survivor (the target) up to date from another
// survivor (the source). It refuses unless these two replicate in full with each other every table that the target receives from
// the lost node. Any other table may differ between them by design, so a comparison cannot find the lost node's changes that the
// target has missed, and they would be lost.
func (r *Run) checkTablesComparable(ctx context.Context, p planner.Plan, l *gap.Laggard, specs []rowsync.Spec) error {
	received, err := r.Received(ctx, p.Node, append(slices.Clip(p.Survivors), l.Target)...)
	if err != nil {
		return err
	}
	var uncovered []string
	for _, t := range received[l.Target] {
		whole := slices.ContainsFunc(specs, func(s rowsync.Spec) bool {
			return s.Name == t && s.Columns == nil && s.Filters == nil &&
				slices.Contains(s.Nodes, l.Source) && slices.Contains(s.Nodes, l.Target)
		})
		if !whole {
			uncovered = append(uncovered, t.String())
		}
	}
	if len(uncovered) == 0 {
		return nil
	}
	return codes.New("rows_uncovered").On(l.Target).
		Remedyf("rebuild the node: healer node rebuild %s --dry-run", l.Target).
		Errorf("%s has missed changes of failed node %s, and cannot copy them from %s, because these tables are not "+
			"fully replicated between %[1]s and %[3]s: %[4]s",
			l.Target, p.Node, l.Source, strings.Join(uncovered, ", "))
}

// deletion returns the rule for recognising rows that the source lacks because the lost node deleted them: rows last written
// before the start of the earliest gap that is closed by copying rows. It returns nil if that time is no longer known, and an
// error if the source has no commit timestamps for the gap.
func (r *Run) deletion(ctx context.Context, p planner.Plan, l *gap.Laggard) (*bykey.Deletion, error) {
	var since time.Time
	for _, lane := range p.Lanes {
		if !lane.Rows {
			continue
		}
		_, sub, err := r.Subscription(lane.Target, p.Node)
		if err != nil {
			return nil, err
		}
		last, err := r.engine.LastCommit(ctx, lane.Target, sub)
		if err != nil || last.IsZero() {
			return nil, err
		}
		if since.IsZero() || last.Before(since) {
			since = last
		}
	}
	_, sub, err := r.Subscription(l.Source, p.Node)
	if err != nil {
		return nil, err
	}
	known, err := r.engine.Stamped(ctx, l.Source, sub, since)
	if err != nil {
		return nil, err
	}
	if !known {
		return nil, bykey.Unstamped(l.Source, p.Node, since, l.Target+" lacks those transactions, so rebuild it; preview that with: healer node rebuild "+l.Target+" --dry-run")
	}
	return &bykey.Deletion{Holder: l.Source, Author: p.Node, At: since.Add(time.Microsecond)}, nil
}

// rowsEvidence describes what was copied.
func rowsEvidence(p planner.Plan, l *gap.Laggard, report rowsync.Report, deleted *bykey.Deletion, from topology.LSN) string {
	written, gone := report.LastBy(p.Node)
	evidence := fmt.Sprintf("ROWS, NOT TRANSACTIONS, copied from %s to %s, progress %s -> %s: %d rows compared, %d differed, %d repaired; of the listed rows, "+
		"%s last wrote %d and deleted %d; intermediate row versions, and the order and boundaries of its transactions, are lost",
		l.Source, l.Target, from, l.To, report.Rows, report.Differing, report.Repaired, p.Node, written, gone)
	if deleted == nil {
		evidence += "; the time of the first missing transaction is no longer known"
	}
	if report.Assumed > 0 {
		evidence += fmt.Sprintf("; %d rows were repaired on an assumption, because no WAL shows what happened to them", report.Assumed)
	}
	return evidence
}

// notEqual returns the error for a comparison that could not make all rows equal. The gap then stays open, the gap mark remains,
// and the subscription to the lost node stays disabled.
func notEqual(p planner.Plan, l *gap.Laggard, report rowsync.Report) error {
	if report.Undecided > 0 {
		return report.UndecidedRows("--origin " + p.Node)
	}
	bad, class := step.Differing(report)
	return codes.New("rows_differ").On(l.Target).Class(class).
		Remedyf("list them with healer verify --repair --dry-run --origin %s, and make them equal by hand as in "+
			"docs/operating/troubleshooting.md#changing-a-row-on-one-node; or healer node rebuild %s --dry-run",
			p.Node, l.Target).
		Errorf("some rows still differ between %s and %s, so the recovery of %s cannot finish: %s",
			l.Source, l.Target, p.Node, bad)
}

package member

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/merge"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/repair/repairs/saved"
	"healer/internal/mesh"
	"healer/internal/workflow/missed"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// ReconcileOptions are an operator's choices for a readmission; see merge.Options.
type ReconcileOptions struct {
	Prefer, Keep, Replaced string
	FullScan               bool
}

// readmission is a run of the plan that takes a node back by reconciling its history with that of the other nodes.
type readmission struct {
	*run
	specs          []rowsync.Spec
	reconciliation *merge.Reconciliation
	// lasting is the context of the reconciliation, whose sessions outlive the step that opens them.
	lasting           context.Context
	endReconciliation context.CancelFunc
}

// NeedsChoice reports whether a readmission that has failed with this code would fail again until a person acts.
func NeedsChoice(code string) bool {
	return code == bykey.RowsUndecided || code == merge.IntegrityAtRisk
}

// comparable lists the tables to compare, while the subscriptions still show what is replicated. An initial copy between the
// node and a peer is abandoned with its subscription, but one between two peers has to finish first.
func (r *readmission) comparable(ctx context.Context) error {
	if _, err := step.CompleteTables(ctx, r.group(r.peers...)); err != nil {
		return err
	}
	tables, err := r.group().Tables(ctx)
	for i := range tables {
		tables[i].Copying = ""
	}
	r.specs = rowsync.Specs(slices.DeleteFunc(tables, func(t mesh.Table) bool { return len(t.Links) == 0 }))
	if err == nil && len(r.specs) == 0 {
		err = codes.New("nothing_published").On(r.node).Errorf("cannot readmit the node: no table is replicated " +
			"between the nodes, so there are no rows to compare; check the publications and subscriptions")
	}
	return err
}

func (r *readmission) mergeOptions(dryRun bool) merge.Options {
	o := merge.Options{
		Cluster: r.Config.Cluster, Node: r.node, Engine: r.Engine, Servers: r.Servers, Repair: r.waiter.Repair,
		Tables: r.specs, Sends: map[string][]string{}, Barrier: r.barrier, CatchUp: r.CatchUp,
		Prefer: r.Reconcile.Prefer, Keep: r.Reconcile.Keep, Replaced: r.Reconcile.Replaced, FullScan: r.Reconcile.FullScan, DryRun: dryRun,
	}
	if dryRun { // the run's own wait for replication resolves duplicates, which changes rows
		o.Barrier = func(ctx context.Context, pairs []engine.Pair) error {
			return r.limited(func(ctx context.Context) error { return r.Engine.Barrier(ctx, pairs) })(ctx)
		}
	}
	for _, n := range r.seen.Names() {
		o.Sends[n] = r.sends(n)
	}
	if r.Display != nil {
		o.Watch = r.Display.Comparing
	}
	return o
}

func (r *readmission) beginReconciliation(ctx context.Context, dryRun bool) error {
	m, err := merge.New(r.mergeOptions(dryRun))
	if err != nil {
		return err
	}
	r.reconciliation = m
	r.noteEarlierChoices(ctx)
	r.lasting, r.endReconciliation = context.WithCancel(context.WithoutCancel(ctx))
	return nil
}

// noteEarlierChoices names the repairs in which interrupted runs have applied --keep. Undoing only this run's part would bring
// back parents without their children.
func (r *readmission) noteEarlierChoices(ctx context.Context) {
	if !r.seen.Barred(r.node, topology.BarReadmit) {
		return
	}
	merged, _ := r.Engine.EqualSince(ctx, r.target()) // on error, repairs of earlier readmissions are named too
	ids, err := saved.Having(r.Repairs.Store().Dir, string(conflict.KeptSide), func(s topology.Repair) bool {
		return s.Work == string(permit.Readmit) && s.Node == r.node && s.At.UnixMicro() > merged
	})
	if err != nil {
		r.note("cannot read the rows that earlier, interrupted runs saved: %v", err)
	}
	for _, id := range ids {
		r.note("an earlier, interrupted run also changed rows because of --keep; to reverse that choice, also run: healer repairs undo %s --dry-run --reason %s",
			id, conflict.KeptSide)
	}
}

// Handlers implements step.Workflow.
func (r *readmission) Handlers() map[planner.StepKind]executor.Handler {
	return r.handlers(topology.BarReadmit, map[planner.StepKind]executor.Handler{
		planner.StepCheck:     plain(r.check),
		planner.StepReserve:   measured(r.setSequences),
		planner.StepSurvey:    r.reconcileStep(r.survey),
		planner.StepCompare:   r.reconcileStep(r.reconcileApart),
		planner.StepSequences: measured(r.setSequences),
		planner.StepJoin:      plain(r.join),
		planner.StepVerify:    r.reconcileStep(r.reconcileJoined),
	})
}

func (r *readmission) check(ctx context.Context) error {
	if err := inOrder(ctx, r.replan, r.keptLinks, r.rights, r.comparable, r.sumsKnown); err != nil {
		return err
	}
	r.waiter.Supply = r.supply
	return r.beginReconciliation(ctx, false)
}

// sumsKnown keeps agents from cutting off a live node whose delta-apply columns they could not reconcile. The other
// nodes' sums would stop being right.
func (r *readmission) sumsKnown(ctx context.Context) error {
	hasSums := slices.ContainsFunc(r.target().Findings, func(f topology.Finding) bool { return f.Code == engine.UncarriedTables })
	live := !(planner.World{Observation: r.seen}).Fenced(r.node)
	if atRisk := hasSums && live; !atRisk || !r.waiter.Repair.Automatic() {
		return nil
	}
	trial, err := merge.New(r.mergeOptions(true))
	if err != nil {
		return err
	}
	return errors.Join(trial.CheckSums(ctx, r.seen), trial.Close(ctx))
}

// supply is for the rows that were inserted while a link was stopped, and that clients update before a pass has
// copied them.
func (r *readmission) supply(ctx context.Context, node, subscription string) (bool, error) {
	s := missed.Supplier{Engine: r.Engine, Servers: r.Servers, Seen: r.seen, Repair: r.waiter.Repair, Log: r.waiter.Log}
	return s.AtOnce(ctx, node, subscription), nil
}

// Inspect implements Workflow.
func (r *readmission) Inspect(ctx context.Context, survey bool) error {
	if err := inOrder(ctx, r.keptLinks, r.rights, r.comparable); err != nil || !survey {
		return err
	}
	if err := r.beginReconciliation(ctx, true); err != nil {
		return err
	}
	return r.reconciliation.Survey(ctx, r.seen)
}

// Report implements Workflow.
func (r *readmission) Report() Report {
	out := r.run.Report()
	if r.reconciliation != nil {
		out.Reconciled = r.reconciliation.Report()
		out.Notes = slices.Concat(out.Notes, out.Reconciled.Notes)
	}
	return out
}

// Close implements step.Workflow.
func (r *readmission) Close(ctx context.Context) error {
	defer r.unlock()
	if r.reconciliation == nil {
		return nil
	}
	defer r.endReconciliation()
	return r.reconciliation.Close(ctx)
}

// reconcileStep wraps a phase of the reconciliation as a step. The step's figures are what that phase has added to the report.
func (r *readmission) reconcileStep(do func(context.Context) error) step.Apply {
	return measured(func(ctx context.Context) (executor.Result, error) {
		defer context.AfterFunc(ctx, r.endReconciliation)()
		before := figures(r.reconciliation.Report())
		err := do(r.lasting)
		now := r.Report()
		res := executor.Result{Figures: figures(now.Reconciled), Evidence: now.text(r.node)}
		for name, n := range before {
			res.Figures[name] -= n
		}
		maps.DeleteFunc(res.Figures, func(_ string, n int64) bool { return n <= 0 })
		return res, err
	})
}

func figures(m merge.Report) map[string]int64 {
	var repaired, superseded int64
	for _, c := range m.Repaired {
		repaired += c.Added + c.Replaced + c.Deleted
	}
	if m.Lossy() && repaired > 0 { // a survey only foresees conflicts
		superseded = int64(m.Contested + m.Chosen)
	}
	return map[string]int64{executor.FigureCompared: m.RowsCompared, executor.FigureRepaired: repaired, executor.FigureSuperseded: superseded}
}

// text returns the report as text. It starts with where the replaced rows are saved, because the executor's journal truncates
// long texts.
func (r Report) text(node string) string {
	text := r.Reconciled.Text(node) + strings.Join(r.Reconciled.Notes, "\n")
	if r.Saved != nil {
		text = r.Saved.Note() + "\n" + text
	}
	return strings.TrimSpace(text)
}

func (r *readmission) survey(ctx context.Context) error {
	if err := r.observe(ctx); err != nil {
		return err
	}
	return r.reconciliation.Survey(ctx, r.seen)
}

func (r *readmission) reconcileApart(ctx context.Context) error { return r.reconciliation.Apart(ctx) }

// reconcileJoined compares what was written since the first comparison, while all nodes replicate from each other. A row may
// still block an incoming change if it was deleted and written again while the node was disconnected.
func (r *readmission) reconcileJoined(ctx context.Context) (err error) {
	if err := r.observe(ctx); err != nil {
		return err
	}
	r.equal, err = r.committed(ctx)
	if err != nil {
		return err
	}
	if _, err := r.waiter.Refresh(ctx); err != nil {
		return err
	}
	// All rows are compared again after a removal, so none has to be recorded for a later comparison.
	applied := r.waiter.Barrier(wait.Options{Nodes: r.seen.Names(), Unblock: r.waiter.AllWrites(r.seen.Names(), nil)}, r.pairs())
	for again := true; again; {
		if err := r.reconciliation.Joined(ctx, r.seen, r.limited(applied)); err != nil {
			return err
		}
		again, err = r.waiter.ForgetRemoved()
		if err != nil {
			return err
		}
	}
	return nil
}

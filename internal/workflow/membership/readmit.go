package membership

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"strings"

	"healer/executor"
	"healer/internal/data/conflict"
	"healer/internal/data/merge"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/permit"
	"healer/internal/data/repairs/saved"
	"healer/internal/data/rowsync"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/tables"
	"healer/internal/workflow/steps"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// MergeOptions are an operator's choices for a readmission; see merge.Options.
type MergeOptions struct {
	Prefer, Keep, Replaced string
	FullScan               bool
}

// merging is the part of a run that only a readmission has.
type merging struct {
	specs  []rowsync.Spec
	repair *repairs.Repair
	merge  *merge.Merge
	// lasting is the context of the merge, whose sessions outlive the step that opens them.
	lasting  context.Context
	endMerge context.CancelFunc
}

// NeedsChoice reports whether a readmission that has failed with this code would fail again until a person acts.
func NeedsChoice(code string) bool {
	return code == bykey.RowsUndecided || code == merge.IntegrityAtRisk
}

// comparable lists the tables to compare, while it is known who reads from whom.
func (r *Run) comparable(ctx context.Context) (err error) {
	r.specs, err = tables.Of(ctx, r.Engine, r.pairs())
	if err == nil && len(r.specs) == 0 {
		err = &topology.Fault{Class: topology.Permanent, Code: "nothing_published", Node: r.node, Err: errors.New("no table is replicated between the nodes")}
	}
	return err
}

func (r *Run) beginMerge(ctx context.Context, dryRun bool) error {
	r.repair = r.Repairs.Begin(repairs.Purpose{Work: permit.Readmit, Node: r.node, Recovery: r.Plan.ID})
	o := merge.Options{
		Cluster: r.Config.Cluster, Node: r.node, Engine: r.Engine, Servers: r.Servers, Repair: r.repair,
		Tables: r.specs, Sends: map[string][]string{}, Barrier: r.barrier, CatchUp: r.CatchUp,
		Prefer: r.Merge.Prefer, Keep: r.Merge.Keep, Replaced: r.Merge.Replaced, FullScan: r.Merge.FullScan, DryRun: dryRun,
	}
	for _, n := range r.seen.Names() {
		o.Sends[n] = r.sends(n)
	}
	if r.Display != nil {
		o.Watch = r.Display.Comparing
	}
	m, err := merge.New(o)
	if err != nil {
		return err
	}
	r.merge = m
	r.noteEarlierChoices(ctx)
	r.lasting, r.endMerge = context.WithCancel(context.WithoutCancel(ctx))
	return nil
}

// noteEarlierChoices names the repairs in which interrupted runs have kept a side. To reverse only the part of this run
// would bring back parents without their children.
func (r *Run) noteEarlierChoices(ctx context.Context) {
	if !r.seen.Barred(r.node, topology.BarReadmit) {
		return
	}
	merged, _ := r.Engine.EqualSince(ctx, r.target()) // without it, those of earlier readmissions are named too
	ids, err := saved.Having(r.Repairs.Store().Dir, string(conflict.KeptSide), func(s topology.Repair) bool {
		return s.Work == string(permit.Readmit) && s.Node == r.node && s.At.UnixMicro() > merged
	})
	if err != nil {
		r.note("the rows that interrupted runs have saved cannot be read: %v", err)
	}
	for _, id := range ids {
		r.note("an interrupted run has changed rows by --keep too; to reverse the choice, also run: healer repairs undo %s --dry-run --reason %s", id, conflict.KeptSide)
	}
}

// Rehearse surveys the rows for a dry run of a readmission, after Inspect. Report has what it finds.
func (r *Run) Rehearse(ctx context.Context) error {
	if err := r.beginMerge(ctx, true); err != nil {
		return err
	}
	return r.merge.Survey(ctx, r.seen)
}

// mergeStep makes a step of a part of the merge. Its figures are what that part has added to the report.
func (r *Run) mergeStep(do func(context.Context) error) measured {
	return func(ctx context.Context) (executor.Result, error) {
		defer context.AfterFunc(ctx, r.endMerge)()
		before := figures(r.merge.Report())
		err := do(r.lasting)
		now := r.Report()
		res := executor.Result{Figures: figures(now.Merged), Evidence: now.text(r.node)}
		for name, n := range before {
			res.Figures[name] -= n
		}
		maps.DeleteFunc(res.Figures, func(_ string, n int64) bool { return n <= 0 })
		return res, err
	}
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

// text begins with where the replaced rows are, because the journal cuts long texts.
func (r Report) text(node string) string {
	text := r.Merged.Text(node) + strings.Join(r.Merged.Notes, "\n")
	if r.Saved != nil {
		text = r.Saved.Note() + "\n" + text
	}
	return strings.TrimSpace(text)
}

func (r *Run) survey(ctx context.Context) error {
	if err := r.observe(ctx); err != nil {
		return err
	}
	return r.merge.Survey(ctx, r.seen)
}

func (r *Run) mergeApart(ctx context.Context) error { return r.merge.Apart(ctx) }

// mergeJoined compares what was written since the first comparison, while all nodes read from each other. A row may still be in the way of what a
// node receives: one that was deleted, and written again, while it was apart.
func (r *Run) mergeJoined(ctx context.Context) (err error) {
	if err := r.observe(ctx); err != nil {
		return err
	}
	if r.equal, err = r.committed(ctx); err != nil {
		return err
	}
	servers := map[string]steps.Server{}
	for name, s := range r.Servers {
		servers[name] = s
	}
	run := steps.New(steps.Options{
		Engine: r.Engine, Servers: servers, Wrap: postgres.Wrap, Trigger: func() planner.Trigger { return planner.Trigger{} },
		Repair: r.repair, Conflicts: conflict.LastUpdateWins, Log: slog.New(slog.DiscardHandler),
	})
	defer func() { err = errors.Join(err, run.Close(context.WithoutCancel(ctx))) }()
	applied, err := run.Joined(ctx, r.seen.Names(), r.pairs())
	if err != nil {
		return err
	}
	for again := true; again; {
		if err := r.merge.Joined(ctx, r.seen, r.limited(applied)); err != nil {
			return err
		}
		if again, err = run.Removed(); err != nil {
			return err
		}
	}
	return nil
}

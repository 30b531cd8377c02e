package recovery

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// applyVerify checks that the survivors are equal. It checks their flushed progress, waits for replication between them, and
// compares the rows that the gaps touched.
func (r *Run) applyVerify(ctx context.Context, p planner.Plan, _ planner.Step) (executor.Result, error) {
	if err := r.checkNoSurvivorSkipped(p); err != nil {
		return executor.Result{}, err
	}
	if err := r.atWatermark(ctx, p); err != nil {
		return executor.Result{}, err
	}
	var touched []*keyset.Touched
	for _, pl := range p.Lanes {
		if keys := r.touched(pl.Target); keys != nil {
			touched = append(touched, keys)
		}
	}
	if len(touched) == 0 && len(r.waiter.Removed()) == 0 {
		evidence := "no row was touched"
		if slices.ContainsFunc(p.Lanes, func(l planner.Lane) bool { return l.Rows }) {
			evidence = "the rows were compared when they were copied"
		}
		return executor.Result{Evidence: fmt.Sprintf("every surviving node is at %s and %s", p.Watermark, evidence)}, nil
	}
	r.unrepaired = nil
	report, err := r.compare(ctx, p, touched)
	r.noteCompared(append(touched, r.waiter.Removed()...))
	r.mu.Lock()
	r.found.Merge(report.Conflicts)
	conflicts := r.found.First(topology.ListedConflicts)
	r.mu.Unlock()
	if err != nil {
		return executor.Result{Conflicts: &conflicts}, err
	}
	_, _ = r.waiter.ForgetRemoved() // they have been compared
	if err := r.postponeUnchecked(ctx, p, touched); err != nil {
		return executor.Result{Conflicts: &conflicts}, err
	}
	evidence := fmt.Sprintf("every surviving node is at %s; %d touched rows compared on %d nodes, %d differed, %d repaired",
		p.Watermark, report.Rows, len(r.trusted(p.Survivors)), report.Differing, report.Repaired)
	if report.Postponed > 0 && r.unrepaired == nil {
		evidence += fmt.Sprintf("; %d still differ until %s is back, because the conversion of a column is waiting for that node", report.Postponed, p.Node)
	}
	discarded, repaired, err := r.repairDiscarded(ctx, p, touched)
	if discarded > 0 {
		evidence += fmt.Sprintf("; %d more rows repaired for %d transactions that Spock had discarded", repaired, discarded)
	}
	return r.withUnrepaired(executor.Result{
		Evidence:  evidence,
		Conflicts: &conflicts,
		Figures: map[string]int64{
			executor.FigureCompared: report.Rows,
			executor.FigureRepaired: report.Repaired + repaired,
		},
	}), err
}

// atWatermark checks each survivor's progress on disk: laggards have their gap, and the others have not moved since their
// subscriptions to the lost node were disabled.
func (r *Run) atWatermark(ctx context.Context, p planner.Plan) error {
	return parallel.Each(p.Survivors, func(_ int, node string) error {
		_, sub, err := r.Subscription(node, p.Node)
		if err != nil {
			return err
		}
		at, err := r.engine.Progress(ctx, node, sub.Origin, true)
		if err != nil {
			return err
		}
		lane, lagged := p.Lane(node)
		want := sub.Progress
		if lagged {
			want = lane.To
		}
		if at < want || !lagged && at > want {
			return codes.New("off_watermark").On(node).
				Remedyf("find and stop whatever changes replication origin %s; then compare the surviving nodes with "+
					"healer verify, and rebuild this node if it lacks rows", sub.Origin).
				Errorf("the recovery of %s cannot finish, because something other than Healer has moved this node's "+
					"replication origin for it: it is at LSN %s, but should be at %s", p.Node, at, want)
		}
		return nil
	})
}

// compare makes the touched rows equal on the survivors. It repeats that if rows were removed meanwhile, because some
// of them may have been compared already.
func (r *Run) compare(ctx context.Context, p planner.Plan, touched []*keyset.Touched) (all compared, err error) {
	for again := true; again && err == nil; {
		w := r.waiter.Begin(wait.Options{Nodes: p.Survivors, Unblock: r.unblockScope(p)})
		var res rowsync.Outcome
		res, err = r.compareOnce(ctx, p, append(slices.Clip(touched), r.waiter.Removed()...), w)
		again = w.Removed() > 0
		all.Rows, all.Postponed = res.Rows, res.Undecided.Count
		all.Differing += res.Report.Differing
		all.Repaired += res.Repaired
		all.Conflicts.Merge(res.Conflicts)
	}
	return all, err
}

// compared is what the comparisons of one verify step have found together.
type compared struct {
	Rows, Differing, Repaired, Postponed int64
	Conflicts                            topology.ConflictLog
}

func (r *Run) compareOnce(ctx context.Context, p planner.Plan, touched []*keyset.Touched, w *wait.Wait) (rowsync.Outcome, error) {
	nodes := r.trusted(p.Survivors)
	resolution, err := r.Resolution(ctx, nodes)
	if err != nil || len(nodes) < min(2, len(p.Survivors)) {
		return rowsync.Outcome{}, err
	}
	received := func(ctx context.Context) (map[string][]topology.TableName, error) {
		return r.Received(ctx, p.Node, nodes...)
	}
	res, err := rowsync.Run(ctx, r.Group(nodes...), rowsync.Gap(touched, received, r.FencedOff(p.Survivors)), rowsync.Mode{
		Permit: r.Repair, Conflicts: resolution, Options: rowsync.Options{
			Repair: true, Repairing: step.MarkUnsent(r.engine, p),
			// Rows may block an apply worker even after the gap has been replayed.
			Barrier: func(ctx context.Context) error { return w.Run(ctx, step.Mutual(p.Survivors), touched) },
		},
	})
	failure := postgres.Wrap("", cmp.Or(err, res.Err()))
	switch {
	case resolution == conflict.Stop: // the operator wants to see the rows before anything is repaired
		return res, failure
	case err == nil && res.Diverged():
		return res, r.postponeDiffering(ctx, p, tablesOf(touched), res)
	case refusedByServer(ctx, failure): // the later comparison takes the tables one by one
		return res, r.postpone(ctx, p, failure, tablesOf(touched)...)
	}
	return res, failure
}

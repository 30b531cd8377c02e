package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"healer/executor"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/planner"
	"healer/topology"
)

// checkClone reports the step as done if this run holds the lock, the gap is recorded on the target, and the clone exists.
// Whether a clone from an earlier run is still usable is left to applyClone.
func (r *Run) checkClone(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	l, err := r.laggardOf(p, s)
	if err != nil {
		return false, "", err
	}
	if _, held := l.Progress(); !held {
		return false, "", nil
	}
	target, err := r.Observe(ctx, l.Target)
	if err != nil {
		return false, "", err
	}
	mark, marked := target.GapOf(p.Node)
	if !marked || mark.From > l.From || mark.To != l.To {
		return false, "", nil
	}
	slot, ok, err := r.gaps.Clone(ctx, l)
	if err != nil || !ok || slot.WALStatus == "lost" {
		return false, "", err
	}
	return true, fmt.Sprintf("copied slot %s is at %s; recovery from LSN %s to %s is recorded", slot.Name, slot.Confirmed, mark.From, mark.To), nil
}

// applyClone takes the lock first, so that only one of two competing agents creates anything. It records the gap before the first
// transaction is replayed.
func (r *Run) applyClone(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	l, err := r.laggardOf(p, s)
	if err != nil {
		return executor.Result{}, err
	}
	if err := r.checkProgressCommitted(ctx, p, l.Source); err != nil {
		return executor.Result{}, err
	}
	if err := parallel.All(func() error { _, err := r.gaps.Acquire(ctx, p, l); return err }, func() error { return r.checkPreparedXacts(ctx, p, l) }); err != nil {
		return executor.Result{}, err
	}
	mark, err := r.engine.MarkGap(ctx, l.Target, p.Node, l.From, l.To)
	if err != nil {
		return executor.Result{}, err
	}
	if err := r.engine.CloneSlot(ctx, l.Source, l.Slot, l.Clone); err != nil {
		return executor.Result{}, err
	}
	return executor.Result{
		Evidence: fmt.Sprintf("slot %s copied to %s; recovery from LSN %s to %s is recorded", l.Slot, l.Clone, mark.From, mark.To),
	}, nil
}

func (r *Run) checkAdvance(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	l, err := r.laggardOf(p, s)
	if err != nil {
		return false, "", err
	}
	return r.gaps.Advanced(ctx, p, l)
}

func (r *Run) applyAdvance(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	l, err := r.laggardOf(p, s)
	if err != nil {
		return executor.Result{}, err
	}
	return r.gaps.Advance(ctx, p, l)
}

// checkSubscribe reports the step as done only if this run has replayed the gap itself, because the verify step
// needs the touched keys.
func (r *Run) checkSubscribe(_ context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	l, err := r.laggardOf(p, s)
	if err != nil {
		return false, "", err
	}
	at, held := l.Progress()
	if (l.Touched() == nil && !l.Equal()) || !held || at < l.To {
		return false, "", nil
	}
	return true, fmt.Sprintf("%s has applied the transactions from %s up to LSN %s", l.Target, p.Node, at), nil
}

func (r *Run) applySubscribe(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	l, err := r.laggardOf(p, s)
	if err != nil {
		return executor.Result{}, err
	}
	session, err := r.gaps.Acquire(ctx, p, l)
	if err != nil {
		return executor.Result{}, err
	}
	r.waiter.SetReplaying(l.Target, true)
	report, touched, err := r.gaps.Replay(ctx, p, l, session, r.survivors(p, l))
	if topology.ClassOf(err) != topology.Transient { // else it is tried again
		r.waiter.SetReplaying(l.Target, false)
	}
	conflicts := l.AddConflicts(report.Conflicts)
	if f, ok := errors.AsType[*topology.Fault](err); ok && (f.Code == replay.MissingTransactions || f.Code == replay.MigrationUnclear) && r.options.Rows {
		r.Log.Warn("cannot decode the missing transactions from the WAL; copying rows instead", "source", l.Source, "target", l.Target, "error", err)
		return r.applyRows(ctx, asRows(p, l.Target), s)
	}
	if err != nil {
		// The error may have ended the session: the next attempt opens a new one, and starts from
		// the progress that it reads.
		l.Broken(context.WithoutCancel(ctx))
		// Report only the part of the gap before the error. That part stays applied.
		return executor.Result{Conflicts: conflicts, Figures: map[string]int64{
			executor.FigureMissing: report.Earlier + report.Applied, executor.FigureTransactions: report.Applied, "rows": report.Rows, "bytes": report.Bytes,
		}}, err
	}
	if err := l.SetTouched(touched); err != nil {
		return executor.Result{}, err
	}
	return executor.Result{
		Evidence: fmt.Sprintf("%d of %d transactions of %s applied on %s, %d row changes (%d bytes), %d conflicts, progress %s -> %s, touched keys on %s",
			report.Applied, report.Transactions, p.Node, l.Target, report.Rows, report.Bytes, conflicts.Total(), report.From, report.To, report.Keys) + leftOut(report),
		Conflicts: conflicts,
		Figures: map[string]int64{
			executor.FigureMissing:      report.Transactions,
			executor.FigureTransactions: report.Applied,
			"rows":                      report.Rows,
			"bytes":                     report.Bytes,
			"touched":                   int64(touched.Len()),
			executor.FigureConflicts:    conflicts.Total(),
		},
	}, nil
}

// leftOut describes how many changes to which tables were not replayed.
func leftOut(report apply.Report) string {
	var counts []string
	for _, t := range report.Tables {
		if t.LeftOut > 0 {
			counts = append(counts, fmt.Sprintf("%d of %s", t.LeftOut, t.Table))
		}
	}
	if len(counts) == 0 {
		return ""
	}
	return "; changes skipped, because the table was dropped or is not replicated to that node: " + strings.Join(counts, ", ")
}

// applyRelease records on the servers what is left to compare before the gap counts as closed.
func (r *Run) applyRelease(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	if s.Node == s.Target {
		// There is no node left to compare with, so the gap was not replayed again.
		if err := r.checkProgressCommitted(ctx, p, s.Node); err != nil {
			return executor.Result{}, err
		}
	}
	if _, lagged := p.Lane(s.Target); lagged {
		if err := r.waitedForAll(s.Target); err != nil {
			return executor.Result{}, err
		}
	}
	if slices.Contains(p.Survivors, s.Target) {
		if err := r.markComparisons(ctx, p, s.Target); err != nil {
			return executor.Result{}, err
		}
	}
	res, err := r.gaps.Release(ctx, p, s)
	if err != nil {
		return res, err
	}
	for _, u := range p.Uncompared {
		if u.Node == s.Target {
			res.Evidence += "; NOT COMPARED: " + u.Why + "; run next: " + u.Remedy
		}
	}
	r.mu.Lock()
	l := r.laggards[s.Target]
	r.mu.Unlock()
	if l != nil {
		_ = l.Unlock(ctx)
	}
	return res, nil
}

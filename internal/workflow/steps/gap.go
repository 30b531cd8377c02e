package steps

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"healer/executor"
	"healer/internal/data/apply"
	"healer/internal/data/replay"
	"healer/internal/parallel"
	"healer/planner"
	"healer/topology"
)

// checkClone: this run holds the lock, the gap is marked and the clone exists. Apply finds out
// whether the clone of an earlier run can still be used.
func (r *Run) checkClone(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	l, err := r.laneOf(p, s)
	if err != nil {
		return false, "", err
	}
	l.mu.Lock()
	held := l.session != nil
	l.mu.Unlock()
	if !held {
		return false, "", nil
	}
	target, err := r.observe(ctx, l.Target)
	if err != nil {
		return false, "", err
	}
	gap, marked := target.GapOf(p.Node)
	if !marked || gap.From > l.From || gap.To != l.To {
		return false, "", nil
	}
	slot, ok, err := r.clone(ctx, l)
	if err != nil || !ok || slot.WALStatus == "lost" {
		return false, "", err
	}
	return true, fmt.Sprintf("clone %s at %s, gap marked from %s to %s", slot.Name, slot.Confirmed, gap.From, gap.To), nil
}

// applyClone takes the lock first, so that only one of two agents makes anything, and marks the gap
// before the first transaction is carried.
func (r *Run) applyClone(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	l, err := r.laneOf(p, s)
	if err != nil {
		return executor.Result{}, err
	}
	if err := r.proven(ctx, p, l.Source); err != nil {
		return executor.Result{}, err
	}
	if err := parallel.All(func() error { _, err := r.acquire(ctx, p, l); return err }, func() error { return r.prepared(ctx, p, l) }); err != nil {
		return executor.Result{}, err
	}
	gap, err := r.Engine.MarkGap(ctx, l.Target, p.Node, l.From, l.To)
	if err != nil {
		return executor.Result{}, err
	}
	if err := r.Engine.CloneSlot(ctx, l.Source, l.Slot, l.Clone); err != nil {
		return executor.Result{}, err
	}
	return executor.Result{
		Evidence: fmt.Sprintf("%s copied to %s; gap marked from %s to %s", l.Slot, l.Clone, gap.From, gap.To),
	}, nil
}

// checkAdvance: the clone is at the newest position known to lie before the gap, or none is known.
func (r *Run) checkAdvance(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	l, err := r.laneOf(p, s)
	if err != nil {
		return false, "", err
	}
	safe, known := r.SafePoint(l.Source, p.Node, l.From)
	if !known {
		return true, "no position nearer to the gap is known: the filter by origin LSN decides", nil
	}
	slot, ok, err := r.clone(ctx, l)
	if err != nil || !ok || slot.Confirmed < safe {
		return false, "", err
	}
	return true, fmt.Sprintf("clone at %s, the gap begins behind %s", slot.Confirmed, safe), nil
}

func (r *Run) applyAdvance(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	l, err := r.laneOf(p, s)
	if err != nil {
		return executor.Result{}, err
	}
	safe, known := r.SafePoint(l.Source, p.Node, l.From)
	if !known {
		return executor.Result{Evidence: "no position nearer to the gap is known"}, nil
	}
	at, err := r.Engine.AdvanceSlot(ctx, l.Source, l.Clone, safe)
	if err != nil {
		return executor.Result{}, err
	}
	return executor.Result{Evidence: fmt.Sprintf("clone advanced to %s", at)}, nil
}

// checkSubscribe: done only if this run has replayed the gap itself, because the verification needs
// the touched keys.
func (r *Run) checkSubscribe(_ context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	l, err := r.laneOf(p, s)
	if err != nil {
		return false, "", err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if (l.touched == nil && !l.equal) || l.session == nil || l.session.Progress() < l.To {
		return false, "", nil
	}
	return true, fmt.Sprintf("%s has applied %s up to %s", l.Target, p.Node, l.session.Progress()), nil
}

func (r *Run) applySubscribe(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	l, err := r.laneOf(p, s)
	if err != nil {
		return executor.Result{}, err
	}
	session, err := r.acquire(ctx, p, l)
	if err != nil {
		return executor.Result{}, err
	}
	r.setCarrying(l.Target, true)
	report, touched, err := r.replay(ctx, p, l, session)
	if topology.ClassOf(err) != topology.Transient { // else it is tried again
		r.setCarrying(l.Target, false)
	}
	conflicts := l.addConflicts(report.Conflicts)
	if f, ok := errors.AsType[*topology.Fault](err); ok && (f.Code == replay.MissingTransactions || f.Code == replay.MigrationUnclear) && r.Policy().Rows {
		r.Log.Warn("the log cannot give the transactions: rows are carried instead", "source", l.Source, "target", l.Target, "error", err)
		return r.applyRows(ctx, asRows(p, l.Target), s)
	}
	if err != nil {
		// The error may have ended the session: the next attempt opens a new one, and starts from
		// the progress that it reads.
		l.broken(context.WithoutCancel(ctx))
		// Only the part of the gap before the obstacle is known, and it stays applied.
		return executor.Result{Conflicts: conflicts, Figures: map[string]int64{
			executor.FigureMissing: report.Earlier + report.Applied, executor.FigureTransactions: report.Applied, "rows": report.Rows, "bytes": report.Bytes,
		}}, err
	}
	if err := l.setTouched(touched); err != nil {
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

// leftOut says how many changes of which tables were not carried.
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
	return "; changes left out, because the table was dropped or they are not replicated there: " + strings.Join(counts, ", ")
}

// checkRelease: neither the clone nor the gap mark is left.
func (r *Run) checkRelease(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	source, err := r.observe(ctx, s.Node)
	if err != nil {
		return false, "", err
	}
	if _, ok := source.Slot(topology.SlotClone, s.Target, p.Node); ok {
		return false, "", nil
	}
	if r.participates(p, s.Target) {
		target, err := r.observe(ctx, s.Target)
		if err != nil {
			return false, "", err
		}
		if _, ok := target.GapOf(p.Node); ok {
			return false, "", nil
		}
	}
	return true, "no clone and no gap mark is left", nil
}

// applyRelease drops the clone before the mark: while there is a mark, the recovery counts as
// unfinished.
func (r *Run) applyRelease(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	source, err := r.observe(ctx, s.Node)
	if err != nil {
		return executor.Result{}, err
	}
	if s.Node == s.Target {
		// No node is left to compare it with, so the gap was not carried again.
		if err := r.proven(ctx, p, s.Node); err != nil {
			return executor.Result{}, err
		}
	}
	if _, lagged := p.Lane(s.Target); lagged {
		if err := r.settled(s.Target); err != nil {
			return executor.Result{}, err
		}
	}
	evidence := "there was no clone"
	if slot, ok := source.Slot(topology.SlotClone, s.Target, p.Node); ok {
		if err := r.Engine.DropSlot(ctx, s.Node, slot.Name); err != nil {
			return executor.Result{}, err
		}
		evidence = "clone " + slot.Name + " dropped"
	}
	if r.participates(p, s.Target) {
		if err := r.markComparisons(ctx, p, s.Target); err != nil {
			return executor.Result{}, err
		}
		if err := r.Engine.UnmarkGap(ctx, s.Target, p.Node, r.marked(p, s.Target)); err != nil {
			return executor.Result{}, err
		}
		evidence += ", gap mark removed"
		for _, u := range p.Uncompared {
			if u.Node == s.Target {
				evidence += "; NOT COMPARED: " + u.Why + "; run next: " + u.Remedy
			}
		}
	}
	r.mu.Lock()
	l := r.lanes[s.Target]
	r.mu.Unlock()
	if l != nil {
		_ = l.drop(ctx)
	}
	return executor.Result{Evidence: evidence}, nil
}

// marked is how far a gap mark may reach that this plan has dealt with: to the watermark, or to the
// end of a mark that an earlier run left and whose source is gone. A mark that reaches further was
// made by another agent.
func (r *Run) marked(p planner.Plan, node string) topology.LSN {
	r.mu.Lock()
	defer r.mu.Unlock()
	n, _ := r.obs.Node(node)
	gap, _ := n.GapOf(p.Node)
	return max(p.Watermark, gap.To)
}

// participates reports whether the plan may act on the node.
func (r *Run) participates(p planner.Plan, node string) bool {
	for _, s := range p.Survivors {
		if s == node {
			return true
		}
	}
	return false
}

// clone reads the lane's clone from the source.
func (r *Run) clone(ctx context.Context, l *lane) (topology.Slot, bool, error) {
	source, err := r.observe(ctx, l.Source)
	if err != nil {
		return topology.Slot{}, false, err
	}
	for _, slot := range source.Slots {
		if slot.Name == l.Clone {
			return slot, true, nil
		}
	}
	return topology.Slot{}, false, nil
}

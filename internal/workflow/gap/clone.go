package gap

import (
	"context"
	"fmt"
	"slices"

	"healer/executor"
	"healer/planner"
	"healer/topology"
)

// Clone returns the current state of the slot copy that the source has for this laggard.
func (r *Replayer) Clone(ctx context.Context, l *Laggard) (topology.Slot, bool, error) {
	source, err := r.Observe(ctx, l.Source)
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

func (r *Replayer) safePoint(p planner.Plan, l *Laggard) (topology.LSN, bool) {
	if r.options.SafePoint == nil {
		return 0, false
	}
	return r.options.SafePoint(l.Source, p.Node, l.From)
}

// Advanced reports whether the clone is at the newest LSN known to lie before the gap, or none is known.
func (r *Replayer) Advanced(ctx context.Context, p planner.Plan, l *Laggard) (done bool, evidence string, err error) {
	safe, known := r.safePoint(p, l)
	if !known {
		return true, "the slot is not advanced, because no later safe LSN is known; transactions that were already applied are skipped by origin LSN", nil
	}
	slot, ok, err := r.Clone(ctx, l)
	if err != nil || !ok || slot.Confirmed < safe {
		return false, "", err
	}
	return true, fmt.Sprintf("the copied slot is at %s, and the missing transactions begin after %s", slot.Confirmed, safe), nil
}

// Advance moves the clone to the newest LSN known to lie before the gap.
func (r *Replayer) Advance(ctx context.Context, p planner.Plan, l *Laggard) (executor.Result, error) {
	safe, known := r.safePoint(p, l)
	if !known {
		return executor.Result{Evidence: "the slot is not advanced, because no later safe LSN is known"}, nil
	}
	at, err := r.engine.AdvanceSlot(ctx, l.Source, l.Clone, safe)
	if err != nil {
		return executor.Result{}, err
	}
	return executor.Result{Evidence: fmt.Sprintf("copied slot advanced to %s", at)}, nil
}

// Released reports whether neither the clone on s.Node nor the gap mark on s.Target is left. A gap mark is the record on a server
// that its recovery is unfinished, with the range of LSNs to replay.
func (r *Replayer) Released(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
	source, err := r.Observe(ctx, s.Node)
	if err != nil {
		return false, "", err
	}
	if _, ok := source.Slot(topology.SlotClone, s.Target, p.Node); ok {
		return false, "", nil
	}
	if slices.Contains(p.Survivors, s.Target) {
		target, err := r.Observe(ctx, s.Target)
		if err != nil {
			return false, "", err
		}
		if _, ok := target.GapOf(p.Node); ok {
			return false, "", nil
		}
	}
	return true, "the copied slot and the record of the unfinished recovery are already removed", nil
}

// Release drops the clone on s.Node, and then removes the gap mark on s.Target if that is a survivor. The mark goes last,
// because the recovery counts as unfinished while it exists.
func (r *Replayer) Release(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	source, err := r.Observe(ctx, s.Node)
	if err != nil {
		return executor.Result{}, err
	}
	evidence := "there was no copied slot"
	if slot, ok := source.Slot(topology.SlotClone, s.Target, p.Node); ok {
		if err := r.engine.DropSlot(ctx, s.Node, slot.Name); err != nil {
			return executor.Result{}, err
		}
		evidence = "copied slot " + slot.Name + " dropped"
	}
	if !slices.Contains(p.Survivors, s.Target) {
		return executor.Result{Evidence: evidence}, nil
	}
	// Remove the target's record of the unfinished recovery. It may end at the LSN up to which this plan has replayed
	// (p.Watermark), or at the later LSN seen in the last observation, if an earlier run made it and that run's source is gone.
	// If it ends later than both, another agent has extended it since: UnmarkGap then keeps it, and fails.
	target, _ := r.Observation().Node(s.Target)
	seen, _ := target.GapOf(p.Node)
	if err := r.engine.UnmarkGap(ctx, s.Target, p.Node, max(p.Watermark, seen.To)); err != nil {
		return executor.Result{}, err
	}
	return executor.Result{Evidence: evidence + ", record of the unfinished recovery removed"}, nil
}

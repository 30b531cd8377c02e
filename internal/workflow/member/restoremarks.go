package member

import (
	"context"
	"slices"
	"strings"

	"healer/internal/rules/restore"
	"healer/internal/rules/term"
	"healer/postgres/mark"
	"healer/topology"
)

// record returns the step that stores a stage, and bars all nodes. Every node stores the marks, so that they outlast the loss of
// any.
func (r *Restore) record(stage restore.Stage) func(context.Context) error {
	return func(ctx context.Context) error {
		for _, on := range r.writable() {
			if err := r.Engine.Bar(ctx, on.Name, r.Node, string(stage), r.source().Identity); err != nil {
				return err
			}
		}
		for _, on := range r.writable() {
			for _, n := range r.seen.Nodes {
				if err := r.barUnlessBarred(ctx, on, n); err != nil {
					return err
				}
			}
		}
		return nil
	}
}

// barUnlessBarred bars a node without naming its server. A bar that names one is from a rebuild that has begun to empty it.
func (r *Restore) barUnlessBarred(ctx context.Context, on, n topology.NodeState) error {
	if bar, _ := on.BarOf(n.Name); bar.Reason == topology.BarRebuild {
		return nil
	}
	return r.Engine.Bar(ctx, on.Name, n.Name, topology.BarRebuild, topology.Identity{})
}

// incomplete reports whether a rebuild has begun to replace the node's rows.
func (r *Restore) incomplete(node string) bool {
	return slices.ContainsFunc(r.writable(), func(n topology.NodeState) bool {
		bar, _ := n.BarOf(node)
		return bar.Reason == topology.BarRebuild && bar.Identity.Known()
	})
}

// filled reports whether an earlier run has filled all nodes from this very server.
func (r *Restore) filled() bool {
	was, n := restore.Of(r.seen), r.source()
	return was.Stage == restore.Filled && was.Node == r.Node && !n.InRecovery &&
		was.Server.SystemID == n.Identity.SystemID && was.Server.Timeline == n.Identity.Timeline
}

// dropStaleStages removes what an earlier run has recorded about another backup, except that the rows are saved.
func (r *Restore) dropStaleStages(ctx context.Context) error {
	if err := r.record(restore.Saved)(ctx); err != nil {
		return err
	}
	return r.dropBars(ctx, func(b topology.Bar) bool {
		stage, is := restore.StageOf(b)
		return is && (b.Node != r.Node || stage == restore.Filled)
	})
}

// dropBars removes those of the observed bars that match.
func (r *Restore) dropBars(ctx context.Context, match func(topology.Bar) bool) error {
	for _, n := range r.writable() {
		for _, b := range n.Bars {
			if !match(b) {
				continue
			}
			if err := r.Engine.ForgetMark(ctx, n.Name, b.Node, b.Mark); err != nil {
				return err
			}
		}
	}
	return nil
}

// forgetHistory removes Healer's slots and marks. They describe transactions that no longer count, at LSNs that the restored
// server uses again, so a later recovery or comparison could bring those back.
func (r *Restore) forgetHistory(ctx context.Context) error {
	ofHealer := func(s topology.Slot) bool {
		return slices.Contains([]topology.SlotKind{topology.SlotRecovery, topology.SlotSeed, topology.SlotClone, topology.SlotHistory}, s.Kind)
	}
	for _, n := range r.seen.Nodes {
		if err := r.dropSlots(ctx, n, ofHealer); err != nil {
			return err
		}
		marks, err := r.Engine.Marks(ctx, n.Name)
		if err != nil {
			return err
		}
		for _, m := range marks {
			if m.Fence || outlastsRestore(n.Database, m.Name) {
				continue
			}
			if err := r.Engine.ForgetMark(ctx, n.Name, m.About, m.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// outlastsRestore reports whether a mark is one of the restore and its rebuilds, counts the terms, or is the origin of repairs.
func outlastsRestore(database, name string) bool {
	if b, is := mark.ParseBar(database, name); is {
		_, stage := restore.StageOf(b)
		return stage || b.Reason == topology.BarRebuild
	}
	_, _, equal := mark.ParseEqual(database, name)
	_, repair := mark.ParseRepair(name)
	return equal || repair || strings.HasPrefix(name, mark.ProvensOf(database)) || strings.HasPrefix(name, term.RecordsOf(database))
}

func (r *Restore) dropSlots(ctx context.Context, n topology.NodeState, match func(topology.Slot) bool) error {
	ctx, cancel := context.WithTimeout(ctx, removeLimit)
	defer cancel()
	for _, s := range n.Slots {
		if !match(s) {
			continue
		}
		if err := r.Servers[n.Name].DropSlot(ctx, s.Name, s.Kind == topology.SlotClone); err != nil {
			return err
		}
	}
	return nil
}

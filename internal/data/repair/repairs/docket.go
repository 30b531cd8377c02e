package repairs

import (
	"context"
	"slices"

	"healer/config"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs/permit"
	"healer/topology"
)

var _ gate.Docket = (*Repair)(nil)

// Defers implements gate.Docket. A file without conflicts.duplicates merges duplicates if it lists tables to merge.
func (r *Repair) Defers() bool {
	c := r.gate.cfg
	wanted := c.Duplicates == config.MergeDuplicates || c.Duplicates == "" && len(c.Merge) > 0
	return wanted && c.Recovery.Conflicts != config.StopAtConflict
}

// Merged implements gate.Docket.
func (r *Repair) Merged() []topology.TableName { return r.gate.cfg.Merge }

// Defer implements gate.Docket.
func (r *Repair) Defer(ctx context.Context, node string, all ...topology.Duplicate) (bool, error) {
	return r.gate.engine.OpenDuplicates(ctx, node, all)
}

// Deferred implements gate.Docket. It reads the marks anew, because a wait of the same comparison may have made some.
func (r *Repair) Deferred(ctx context.Context, nodes []string) ([]topology.Duplicate, error) {
	if !r.Defers() && r.purpose.Work != permit.Link { // there an operator's choice defers rows too
		return nil, nil
	}
	marks := make([][]topology.Duplicate, len(nodes))
	err := parallel.Each(nodes, func(i int, node string) (err error) {
		marks[i], err = r.gate.engine.Duplicates(ctx, node)
		return err
	})
	return slices.DeleteFunc(slices.Concat(marks...), func(d topology.Duplicate) bool { return !d.Apart() }), err
}

// ShowsDeferred implements gate.Docket. An agent's status has them as questions, and they hold up no plan.
func (r *Repair) ShowsDeferred() bool { return r.purpose.Work == permit.Verify }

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

// Defers implements gate.Docket. If conflicts.duplicates is not set, duplicates are combined if conflicts.merge lists any tables.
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

// Deferred implements gate.Docket. It reads the servers' records of duplicates on every call, because new ones may have been made
// while the same comparison waited for replication.
func (r *Repair) Deferred(ctx context.Context, nodes []string) ([]topology.Duplicate, error) {
	if !r.Defers() && r.purpose.Work != permit.Link { // link healing also defers rows on an operator's choice
		return nil, nil
	}
	marks := make([][]topology.Duplicate, len(nodes))
	err := parallel.Each(nodes, func(i int, node string) (err error) {
		marks[i], err = r.gate.engine.Duplicates(ctx, node)
		return err
	})
	return slices.DeleteFunc(slices.Concat(marks...), func(d topology.Duplicate) bool { return !d.Apart() }), err
}

// ShowsDeferred implements gate.Docket. Only healer verify lists them: an agent's status shows them as questions, and they
// must not block a plan.
func (r *Repair) ShowsDeferred() bool { return r.purpose.Work == permit.Verify }

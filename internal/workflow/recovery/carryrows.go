package recovery

import (
	"context"

	"healer/internal/data/compare/rowsync"
	"healer/internal/mesh"
	"healer/internal/workflow/gap"
	"healer/planner"
)

// Comparer compares, and may repair, the rows of a scope on a group of nodes. It is rowsync.Run, or calls it with further
// options.
type Comparer func(context.Context, *mesh.Group, rowsync.Scope, rowsync.Mode) (rowsync.Outcome, error)

// CompareTables runs only the comparison that would copy rows to the plan's first laggard.
func (r *Run) CompareTables(ctx context.Context, p planner.Plan) error {
	_, _, err := r.compareTables(ctx, p, &gap.Laggard{Lane: p.Lanes[0]})
	return err
}

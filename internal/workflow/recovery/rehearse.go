package recovery

import (
	"context"
	"errors"

	"healer/internal/workflow/gap"
	"healer/planner"
	"healer/topology"
)

// Rehearse is a dry run. It returns the refusal that would stop the plan's steps before they replay anything, or nil. It
// changes nothing, and reads neither WAL nor rows.
func (r *Run) Rehearse(ctx context.Context, p planner.Plan) (*planner.Refusal, error) {
	if p.Foreseen != nil {
		return p.Foreseen, nil
	}
	for _, l := range p.Lanes {
		err := r.rehearse(ctx, p, &gap.Laggard{Lane: l})
		if f, ok := errors.AsType[*topology.Fault](err); ok && f.Class == topology.Permanent {
			return &planner.Refusal{Reason: planner.Reason(f.Code), Node: f.Node, Why: f.Err.Error(), Remedy: f.Hint}, nil
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, nil //nolint:nilnil // nothing is refused
}

func (r *Run) rehearse(ctx context.Context, p planner.Plan, l *gap.Laggard) error {
	if _, err := r.Resolution(ctx, p.Survivors); err != nil {
		return err
	}
	if err := r.checkPreparedXacts(ctx, p, l); err != nil {
		return err
	}
	if !l.Rows {
		_, err := r.engine.Publications(ctx, l.Source, l.Target, p.Node)
		return err
	}
	_, err := r.scopeOfRows(ctx, p, l)
	return err
}

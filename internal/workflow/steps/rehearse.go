package steps

import (
	"context"
	"errors"

	"healer/planner"
	"healer/topology"
)

// Rehearse returns the refusal with which the steps of a plan would stop before they carry anything; nil
// if there is none. It changes nothing, and reads neither the log nor rows.
func Rehearse(ctx context.Context, o Options, p planner.Plan, obs topology.Observation) (*planner.Refusal, error) {
	if p.Foreseen != nil {
		return p.Foreseen, nil
	}
	r := New(o)
	r.obs = obs
	for _, l := range p.Lanes {
		err := r.rehearse(ctx, p, &lane{Lane: l})
		if f, ok := errors.AsType[*topology.Fault](err); ok && f.Class == topology.Permanent {
			return &planner.Refusal{Reason: planner.Reason(f.Code), Node: f.Node, Why: f.Err.Error(), Remedy: f.Hint}, nil
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, nil //nolint:nilnil // nothing is refused
}

func (r *Run) rehearse(ctx context.Context, p planner.Plan, l *lane) error {
	if _, err := r.resolution(ctx, p); err != nil {
		return err
	}
	if err := r.prepared(ctx, p, l); err != nil {
		return err
	}
	if !l.Rows {
		_, err := r.Engine.Publications(ctx, l.Source, l.Target, p.Node)
		return err
	}
	_, err := r.scopeOfRows(ctx, p, l)
	return err
}

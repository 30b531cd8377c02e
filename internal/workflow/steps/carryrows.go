package steps

import (
	"context"
	"errors"

	"healer/internal/data/rowsync"
	"healer/planner"
	"healer/topology"
)

// Comparer is compare.Run, or calls it with further options.
type Comparer func(context.Context, []rowsync.Node, []rowsync.Spec, rowsync.Options) (rowsync.Report, error)

// CarryRows runs the steps that carry the lanes of a plan as rows and release them, once and without an
// executor. The survivors are fenced off already.
func CarryRows(ctx context.Context, o Options, p planner.Plan, obs topology.Observation) (err error) {
	r := New(o)
	r.obs = obs
	defer func() { err = errors.Join(err, r.Close(context.WithoutCancel(ctx))) }()
	for _, apply := range []applyFunc{r.applyRows, r.applyRelease} {
		for _, l := range p.Lanes {
			if _, err := apply(ctx, p, planner.Step{Node: l.Source, Target: l.Target}); err != nil {
				return err
			}
		}
	}
	return nil
}

// PreviewRows makes the comparison of CarryRows, and changes nothing.
func PreviewRows(ctx context.Context, o Options, p planner.Plan, obs topology.Observation) error {
	r := New(o)
	r.obs = obs
	r.Compare = func(ctx context.Context, nodes []rowsync.Node, specs []rowsync.Spec, opts rowsync.Options) (rowsync.Report, error) {
		opts.Repair = false
		return o.Compare(ctx, nodes, specs, opts)
	}
	_, _, err := r.compareTables(ctx, p, &lane{Lane: p.Lanes[0]})
	return err
}

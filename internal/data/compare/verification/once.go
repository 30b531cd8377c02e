package verification

import (
	"context"
	"errors"
	"fmt"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/mesh"
	"healer/topology"
)

// Once compares single tables in full, for a caller that keeps its own list of suspect tables. It is not safe for concurrent use.
type Once struct {
	Cluster string
	Mesh    Mesh
	// Repair makes rows equal that differ, as far as the gate admits that.
	Repair bool

	replicated replicated
}

// Compare compares a table, and returns how many rows still differ afterwards. It returns 0 for a table in which ordinary
// writes make rows differ on purpose. A table with a row filter is compared within the filter. Such a table is not repaired,
// nor is one whose TRUNCATE is not replicated.
func (o *Once) Compare(ctx context.Context, name topology.TableName) (differing int64, err error) {
	spec, compared, err := o.spec(ctx, name)
	if err != nil || !compared {
		return 0, err
	}
	opts := rowsync.Options{Cluster: o.Cluster, Concurrency: 1, Pause: gentle, Winner: rowsync.ByEvidence{Strict: true}, Barrier: o.replicated.group.Barrier}
	differing, err = o.run(ctx, spec, opts)
	if err != nil || differing == 0 {
		return 0, err
	}
	if err := o.Mesh.confirm(ctx, spec); err != nil {
		o.replicated = replicated{}
		return 0, fmt.Errorf("table %s: %w", name, err)
	}
	if !o.Repair || leftOut(spec, true) != "" {
		return differing, nil
	}
	opts.Repair, opts.Pause, opts.Guard = true, 0, func(ctx context.Context) error { return o.Mesh.confirm(ctx, spec) }
	left := differing
	err = o.Mesh.admit(ctx, spec)
	if err == nil {
		left, err = o.run(ctx, spec, opts)
	}
	if permit.Withheld(err) {
		return differing, nil
	}
	if err != nil {
		return differing, err
	}
	return left, nil
}

// spec returns what to compare of a table. Before it concludes that the table is not to be compared, it reads the list of
// tables again.
func (o *Once) spec(ctx context.Context, name topology.TableName) (_ rowsync.Spec, compared bool, err error) {
	obs, obstacle := o.Mesh.Last()
	if obstacle != "" {
		return rowsync.Spec{}, false, errors.New(obstacle)
	}
	spec, known := o.replicated.specs[name]
	if o.replicated.stale() || spec.Problem != "" || leftOut(spec, known) != "" {
		o.replicated, err = o.Mesh.read(ctx, obs)
		if err != nil {
			o.replicated = replicated{}
			return spec, false, err
		}
		spec, known = o.replicated.specs[name]
	}
	if spec.Problem != "" {
		return spec, false, errors.New("table " + name.String() + ": " + spec.Problem)
	}
	return spec, known && !mesh.OmitsRows(spec.Omits), nil
}

func (o *Once) run(ctx context.Context, spec rowsync.Spec, opts rowsync.Options) (differing int64, _ error) {
	report, err := o.Mesh.store().whole(ctx, o.replicated.group, spec, opts)
	if err == nil && report.Tables[0].Problem != "" {
		err = errors.New("table " + spec.Name.String() + ": " + report.Tables[0].Problem)
	}
	if err != nil {
		o.replicated = replicated{}
		return 0, err
	}
	return report.Tables[0].Differing - report.Tables[0].Repaired, nil
}

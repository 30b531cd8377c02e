package member

import (
	"context"
	"fmt"
	"slices"

	"healer/executor"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/permit"
	"healer/internal/data/rowsync"
	"healer/topology"
)

// verify compares all rows on all nodes after a rebuild.
func (r *filling) verify(ctx context.Context) (res executor.Result, err error) {
	if err := r.observe(ctx); err != nil {
		return res, err
	}
	equal, err := r.committed(ctx)
	if err != nil {
		return res, err
	}
	found, err := r.compareAll(ctx)
	if err != nil {
		return res, err
	}
	report := found.Report
	res.Figures = map[string]int64{executor.FigureCompared: report.Rows}
	r.result.RowsCompared = report.Rows
	// Nothing shows that a row differs which is written too often to be compared.
	for _, d := range slices.Concat(found.Differing.Listed, found.Undecided.Listed) {
		if differs(d, r.node, r.source) {
			return res, &topology.Fault{
				Class: topology.Permanent, Code: "diverged", Node: r.node,
				Hint: "see healer verify; if applications wrote to " + r.node + ", fill it again: healer node rebuild " + r.node + " --wipe --dry-run",
				Err:  fmt.Errorf("table %s: row %v is not the same on %s and %s", d.Table, d.Key, r.node, r.source),
			}
		}
	}
	if report.Result != rowsync.Equal {
		r.note("the comparison ended %s: %d rows differ between other nodes, %d were written too fast to be compared: healer verify", report.Result, report.Differing, report.Unsettled)
		return res, nil
	}
	r.equal = equal
	return res, nil
}

// differs reports whether two nodes have different versions of a row.
func differs(d rowsync.Difference, a, b string) bool {
	digest := func(node string) (string, int64) {
		for _, v := range d.Versions {
			if v.Node == node {
				return v.Digest, v.Copies
			}
		}
		return "", 0
	}
	da, na := digest(a)
	db, nb := digest(b)
	return da != db || na != nb
}

func (r *filling) compareAll(ctx context.Context) (rowsync.Outcome, error) {
	g := r.group()
	progress, end := r.Display.Comparing()
	defer end()
	return rowsync.Run(ctx, g, rowsync.All(), rowsync.Mode{
		Permit: r.Repairs.Begin(repairs.Purpose{Work: permit.Verify, Among: g.Names()}),
		Options: rowsync.Options{
			Cluster: r.Config.Cluster, Progress: progress, Barrier: func(ctx context.Context) error { return r.barrier(ctx, g.Links) },
		},
	})
}

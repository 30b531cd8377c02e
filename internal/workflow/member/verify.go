package member

import (
	"context"
	"fmt"

	"healer/executor"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/permit"
	"healer/internal/data/rowsync"
	"healer/internal/tables"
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
	report, err := r.compareAll(ctx)
	if err != nil {
		return res, err
	}
	res.Figures = map[string]int64{executor.FigureCompared: report.Rows}
	r.result.RowsCompared = report.Rows
	for _, d := range report.Differences {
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

func (r *filling) compareAll(ctx context.Context) (rowsync.Report, error) {
	pairs := r.pairs()
	specs, err := tables.Of(ctx, r.Engine, pairs)
	if err != nil {
		return rowsync.Report{}, err
	}
	copying, err := tables.Copying(ctx, r.Engine, pairs)
	if err != nil {
		return rowsync.Report{}, err
	}
	for i := range specs {
		specs[i].Problem = copying[specs[i].Name]
	}
	reader := r.Repairs.Begin(repairs.Purpose{Work: permit.Verify, Among: r.seen.Names()})
	var nodes []rowsync.Node
	for _, n := range r.seen.Nodes {
		nodes = append(nodes, reader.Node(n, r.Servers[n.Name].Session))
	}
	progress, end := r.Display.Comparing()
	defer end()
	return rowsync.Scan(ctx, nodes, specs, rowsync.Options{
		Cluster: r.Config.Cluster, Progress: progress, Barrier: func(ctx context.Context) error { return r.barrier(ctx, pairs) },
	})
}

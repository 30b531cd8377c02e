package member

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
)

// verify compares all rows on all nodes after the copy, and repairs those of the node.
func (r *filling) verify(ctx context.Context) (res executor.Result, err error) {
	if err := r.observe(ctx); err != nil {
		return res, err
	}
	equal, err := r.committed(ctx)
	if err != nil {
		return res, err
	}
	var keyed rowSets
	found, err := r.compareAll(ctx, keyed.add)
	if err != nil {
		return res, err
	}
	res.Figures = map[string]int64{executor.FigureCompared: found.Rows}
	r.result.RowsCompared = found.Rows
	keyless := slices.DeleteFunc(slices.Concat(found.Differing.Listed, found.Undecided.Listed), func(d rowsync.Difference) bool { return d.Key != nil })
	if err := r.diverged(r.source, keyless); err != nil {
		return res, err
	}
	var left remainder
	if len(keyed.sets()) > 0 {
		left, err = r.follow(ctx, &keyed)
		if err != nil {
			return res, err
		}
	}
	left.differing += int64(len(keyless))
	left.keptChanging += found.Unsettled.Count
	switch {
	case left != remainder{}:
		r.note("%d rows differ between other nodes, and %d changed too often to be compared: run healer verify", left.differing, left.keptChanging)
	case slices.ContainsFunc(found.Report.Tables, func(t rowsync.Table) bool { return t.Problem != "" || t.Unexplored > 0 }):
		r.note("some tables could not be compared: run healer verify")
	default:
		r.equal = equal
	}
	return res, nil
}

// diverged is the fault for the first of the rows that is not the same on the node and on a peer.
func (r *filling) diverged(peer string, rows []rowsync.Difference) error {
	for _, d := range rows {
		if differs(d, r.node, peer) {
			return codes.New("diverged").On(r.node).
				Remedyf("run healer verify, or copy the data to %s again: healer node rebuild %s --wipe --dry-run",
					r.node, r.node).
				Errorf("table %s: row %s is not the same on %s and %s",
					d.Table, cmp.Or(d.Row, fmt.Sprint(d.Key)), r.node, peer)
		}
	}
	return nil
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

func (r *filling) compareAll(ctx context.Context, found func(bykey.RowSet, bykey.Divergence)) (rowsync.Outcome, error) {
	progress, end := r.Display.Comparing()
	defer end()
	m := r.reporting()
	m.Progress, m.Found = progress, found
	return rowsync.Run(ctx, r.group(r.among...), rowsync.All(), m)
}

// reporting returns the mode for a comparison that repairs nothing. It waits for all links to catch up, whichever nodes are
// compared.
func (r *filling) reporting() rowsync.Mode {
	g := r.group(r.among...)
	return rowsync.Mode{
		Permit:  r.Repairs.Begin(repairs.Purpose{Work: permit.Verify, Among: g.Names()}),
		Options: rowsync.Options{Cluster: r.Config.Cluster, Barrier: func(ctx context.Context) error { return r.barrier(ctx, g.Links) }},
	}
}

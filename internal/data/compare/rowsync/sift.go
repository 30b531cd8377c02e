package rowsync

import (
	"context"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// siftBatch is how many keys sift looks up in one batch.
const siftBatch = 1 << 16

// portion is a batch of the keys to compare in one table.
type portion struct {
	*job
	keys []keyset.Key
}

// sift is a quick first step that looks up the listed keys of many tables in each round trip, so that only differing rows are
// left to compare table by table. Like the check of small tables in glance.go, it ignores errors. It skips tables with two
// diverged histories, in which nearly all listed rows differ.
func (r *run) sift(ctx context.Context, jobs []*job) {
	var all []portion
	taken := map[topology.TableName]bool{}
	for _, j := range jobs {
		if !j.fit() || j.spec.Fork != nil || len(j.nodes) < len(r.nodes) {
			continue
		}
		// Sift a table only once if it is listed twice: it may have been repaired by the time its second job runs.
		if keys, ok := j.named(); ok && !taken[j.spec.Name] {
			all, taken[j.spec.Name] = append(all, portion{j, keys}), true
		}
	}
	if len(all) == 0 || len(all) == 1 && len(all[0].keys) <= rowsPerBarrier {
		return
	}
	for rest := slices.Clone(all); len(rest) > 0; {
		var some []portion
		some, rest = nextPortions(rest, siftBatch)
		if siftPortions(ctx, some) != nil {
			return
		}
	}
	unaltered := r.unalteredOf(ctx, all)
	for _, p := range all {
		if !unaltered(p.job) {
			continue
		}
		p.sifted, p.equal = true, len(p.unequal) == 0
		for at := range p.nodes {
			p.counted(at, int64(len(p.keys)-len(p.unequal)))
		}
	}
}

// nextPortions takes at most most keys from the front of all.
func nextPortions(all []portion, most int) (some, rest []portion) {
	for room := most; len(all) > 0 && room > 0; {
		p := all[0]
		n := min(room, len(p.keys))
		some, room = append(some, portion{p.job, p.keys[:n]}), room-n
		all[0].keys = p.keys[n:]
		if len(all[0].keys) == 0 {
			all = all[1:]
		}
	}
	return some, all
}

// siftPortions looks up the rows, and adds the keys of those that differ to job.unequal.
func siftPortions(ctx context.Context, some []portion) error {
	peers, err := some[0].peers(ctx)
	if err != nil {
		return err
	}
	sets := make([]bykey.RowSet, len(some))
	for i, p := range some {
		sets[i] = p.rowSet(p.keys)
		sets[i].Deleted = nil // it only matters for rows that differ
	}
	unequal, err := bykey.Unequal(ctx, peers, sets, bykey.Policy{ReportOnly: true, Batch: rowsPerBarrier})
	for i, keys := range unequal {
		some[i].unequal = append(some[i].unequal, keys...)
	}
	return err
}

// unalteredOf reads the definitions again, and returns a function that reports whether a table still has the same columns on
// all nodes.
func (r *run) unalteredOf(ctx context.Context, all []portion) func(*job) bool {
	names := make([]topology.TableName, len(all))
	for i, p := range all {
		names[i] = p.spec.Name
	}
	now := make([]map[topology.TableName]*schema.Table, len(r.nodes))
	_ = parallel.Each(r.nodes, func(at int, _ Node) error { // what cannot be read counts as altered
		conn, err := r.rowConns.conn(ctx, at)
		if err != nil {
			return err
		}
		tables, err := schema.Read(ctx, conn, names)
		now[at] = map[topology.TableName]*schema.Table{}
		for i, t := range tables {
			now[at][names[i]] = t
		}
		return err
	})
	return func(j *job) bool {
		for at, node := range j.index {
			if j.rels[at].def.altered(now[node][j.spec.Name]) {
				return false
			}
		}
		return true
	}
}

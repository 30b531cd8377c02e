package nodes

import (
	"context"
	"time"

	"healer/rescue"
	"healer/topology"
)

// deletedSinceParting says which missing rows were deleted: by the node, if they were written before
// it lacked anything and before it wrote anything that the others lack, such as a deletion; by the others, if
// the node wrote them before it was apart, or did not write them. In doubt a row stays.
func (r *reunion) deletedSinceParting() (own, others []rescue.Deletion) {
	if !r.parting.LacksUnknown {
		own = []rescue.Deletion{{Holder: r.o.node, Author: r.o.node, Whoever: true, At: r.before(r.parted()), Forked: r.before(r.parting.Lacks)}}
	}
	by := r.peers[0]
	if !r.parting.WroteUnknown {
		others = []rescue.Deletion{{Holder: by, Author: by, Whoever: true, All: r.peers, At: r.before(r.parting.Wrote)}}
	}
	if sent := r.parting.Sent; len(sent) > 0 {
		others = append(others, rescue.Deletion{Holder: by, Author: by, Of: r.o.node, All: r.peers, Times: sent})
	}
	return own, append(others, rescue.DeletedByAuthors(r.peers)...)
}

// parted is when the histories parted; zero if they have not. Which of a deletion by the node and a change by another
// is the later one is known only of changes before that.
func (r *reunion) parted() time.Time {
	lacks, alone := r.parting.Lacks, r.parting.Alone
	if lacks.IsZero() || !alone.IsZero() && alone.Before(lacks) {
		return alone
	}
	return lacks
}

// before is the last moment before a time, or before the node was apart.
func (r *reunion) before(t time.Time) time.Time {
	if t.IsZero() || t.After(r.since) {
		t = r.since
	}
	return t.Add(-time.Microsecond)
}

// deletedIn is deletedSinceParting for a table with so many rows on each node. If the node has less than
// half of the rows that it has had, somebody may have emptied the table for a rebuild, and that must not
// delete the rows everywhere.
func (r *reunion) deletedIn(ctx context.Context, table topology.TableName, rows map[string]int64) ([]rescue.Deletion, error) {
	own, others := r.deletedSinceParting()
	has, both := rows[r.o.node]
	theirs, also := rows[r.source]
	if own == nil || !both || !also || 2*has >= theirs {
		return append(own, others...), nil
	}
	until := r.parted()
	if until.IsZero() {
		until = r.since
	}
	var had int64
	err := r.Servers[r.source].Slow(ctx, "SELECT count(*) FROM "+ident(table)+" AS t WHERE coalesce(pg_xact_commit_timestamp(t.xmin) < $1, true)", []any{until}, &had)
	if err != nil || 2*has >= had {
		return append(own, others...), err
	}
	r.note("%s has less than half of the rows of %s that it has had: they were put back, although it may have deleted them", r.o.node, table)
	return others, nil
}

// changed are the times since which rows may differ, for those nodes whose rows from then on tell.
func (r *reunion) changed() map[string]time.Time {
	out := map[string]time.Time{}
	since, on := r.parting.Lacks, r.seen.Names()
	if since.IsZero() {
		since = r.parting.Wrote
		if !r.parting.LacksUnknown {
			on = []string{r.o.node} // it has deleted what others have from then on
		}
	}
	for _, n := range on {
		if !since.IsZero() {
			out[n] = since
		}
	}
	return out
}

// deletedSince says the same once all rows were equal.
func (r *reunion) deletedSince() []rescue.Deletion {
	out := rescue.DeletedByAuthors(r.seen.Names())
	for _, n := range r.seen.Names() {
		out = append(out, rescue.Deletion{Holder: n, Author: n, Whoever: true, At: r.before(r.since)})
	}
	return out
}

package merge

import (
	"context"
	"time"

	"healer/rescue"
	"healer/topology"
)

// deletedSinceParting says which missing rows were deleted: by the node, if they were written before
// it lacked anything and before it wrote anything that the others lack, such as a deletion; by the others, if
// the node wrote them before it was apart, or did not write them. In doubt a row stays.
func (m *Merge) deletedSinceParting() (own, others []rescue.Deletion) {
	if !m.parting.LacksUnknown {
		own = []rescue.Deletion{{Holder: m.Node, Author: m.Node, Whoever: true, At: m.before(m.parted()), Forked: m.before(m.parting.Lacks)}}
	}
	by := m.peers[0]
	if !m.parting.WroteUnknown {
		others = []rescue.Deletion{{Holder: by, Author: by, Whoever: true, All: m.peers, At: m.before(m.parting.Wrote)}}
	}
	if sent := m.parting.Sent; len(sent) > 0 {
		others = append(others, rescue.Deletion{Holder: by, Author: by, Of: m.Node, All: m.peers, Times: sent})
	}
	return own, append(others, rescue.DeletedByAuthors(m.peers)...)
}

// parted is when the histories parted; zero if they have not. Which of a deletion by the node and a change by another
// is the later one is known only of changes before that.
func (m *Merge) parted() time.Time {
	lacks, alone := m.parting.Lacks, m.parting.Alone
	if lacks.IsZero() || !alone.IsZero() && alone.Before(lacks) {
		return alone
	}
	return lacks
}

// before is the last moment before a time, or before the node was apart.
func (m *Merge) before(t time.Time) time.Time {
	if t.IsZero() || t.After(m.since) {
		t = m.since
	}
	return t.Add(-time.Microsecond)
}

// deletedIn is deletedSinceParting for a table with so many rows on each node. If the node has less than
// half of the rows that it has had, somebody may have emptied the table for a rebuild, and that must not
// delete the rows everywhere.
func (m *Merge) deletedIn(ctx context.Context, table topology.TableName, rows map[string]int64) ([]rescue.Deletion, error) {
	own, others := m.deletedSinceParting()
	has, both := rows[m.Node]
	theirs, also := rows[m.peers[0]]
	if own == nil || !both || !also || 2*has >= theirs {
		return append(own, others...), nil
	}
	until := m.parted()
	if until.IsZero() {
		until = m.since
	}
	var had int64
	err := m.Servers[m.peers[0]].Slow(ctx, "SELECT count(*) FROM "+ident(table)+" AS t WHERE coalesce(pg_xact_commit_timestamp(t.xmin) < $1, true)", []any{until}, &had)
	if err != nil || 2*has >= had {
		return append(own, others...), err
	}
	m.note("%s has less than half of the rows of %s that it has had: they were put back, although it may have deleted them", m.Node, table)
	return others, nil
}

// changed are the times since which rows may differ, for those nodes whose rows from then on tell.
func (m *Merge) changed() map[string]time.Time {
	out := map[string]time.Time{}
	since, on := m.parting.Lacks, m.seen.Names()
	if since.IsZero() {
		since = m.parting.Wrote
		if !m.parting.LacksUnknown {
			on = []string{m.Node} // it has deleted what others have from then on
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
func (m *Merge) deletedSince() []rescue.Deletion {
	out := rescue.DeletedByAuthors(m.seen.Names())
	for _, n := range m.seen.Names() {
		out = append(out, rescue.Deletion{Holder: n, Author: n, Whoever: true, At: m.before(m.since)})
	}
	return out
}

package schemachange

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// columnCopy is a column on one node that has a mark, a record on the server that its change is unfinished.
type columnCopy struct {
	*markedColumn
	mark mark.Schema
	// at is when the node applied the schema change. first is set until the source has been searched for the node's writes under
	// the old table definition.
	at    int64
	first bool
	// twice is set if the column changed its meaning again before that search.
	twice bool
	// authors maps the node's replication origin IDs to node names.
	authors map[uint32]string
	// commit is the LSN of the schema change; 0 if it is not known.
	commit topology.LSN
}

// columnCopies is one column on the source, whose values are authoritative, and on the targets that get those values.
type columnCopies struct {
	source  *columnCopy
	targets []*columnCopy
	// others are the nodes that got the new definition in another way. Stale values reach them too.
	others []*columnCopy
	// marked has the column on every node that has applied the change, from whichever origin. These copies have no session.
	marked []*columnCopy
	// replaced counts the replaced values. right has the correct values of late rows, by key.
	replaced int64
	right    map[string][]byte
}

// sourceOf returns the node whose values a marked column gets: its origin or, while that is away, the first node whose links
// work.
func (r *Run) sourceOf(m mark.Schema) string {
	if slices.Contains(r.Sound, m.Author) {
		return m.Author
	}
	return r.Sound[0]
}

// markedColumns describes the marked columns of all nodes. The results have no open session.
func (r *Run) markedColumns(ctx context.Context, marks marksOfNodes) (out []*columnCopy, _ error) {
	for _, node := range r.Sound {
		columns := map[mark.Schema]bool{}
		for _, m := range marks[node] {
			first := m.Peer == r.sourceOf(m)
			m.Peer = ""
			if m.Column != 0 {
				columns[m] = columns[m] || first
			}
		}
		for _, m := range slices.SortedFunc(maps.Keys(columns), mark.Schema.Compare) {
			c, err := r.openCopy(ctx, node, m)
			if err != nil {
				return nil, err
			}
			if c != nil {
				postgres.Hangup(c.to)
				c.first, out = columns[m], append(out, c)
			}
		}
	}
	return out, nil
}

// openCopy is openColumn plus what is needed to find out which node wrote each row.
func (r *Run) openCopy(ctx context.Context, node string, m mark.Schema) (_ *columnCopy, err error) {
	c := &columnCopy{mark: m}
	c.markedColumn, err = r.openColumn(ctx, node, m)
	if err != nil || c.markedColumn == nil {
		return nil, err
	}
	if made, is := recordOf(m); is { // its commit timestamp is the origin's, so use the time in the mark
		c.at = made.at
	} else if m.XID != 0 {
		c.at, err = commitTime(ctx, c.to, m.XID)
	}
	if err == nil {
		c.authors, err = r.authors(ctx, node, c.to)
	}
	if err != nil {
		postgres.Hangup(c.to)
		return nil, postgres.Wrap(node, err)
	}
	return c, nil
}

func (r *Run) authors(ctx context.Context, node string, conn *pgconn.PgConn) (map[uint32]string, error) {
	n, err := r.nodes.Observed(node)
	if err != nil {
		return nil, err
	}
	return db.ReadAuthors(ctx, conn, node, n.Authors())
}

// openCopies opens the sessions for one column on all nodes; call close to end them. The source is nil if it no longer has the
// column.
func (r *Run) openCopies(ctx context.Context, marked []*columnCopy) (c *columnCopies, err error) {
	// A node that applied the change long ago may still have a mark for a node that is away.
	like := marked[max(0, slices.IndexFunc(marked, func(m *columnCopy) bool { return m.first }))]
	source := r.sourceOf(like.mark)
	c = &columnCopies{right: map[string][]byte{}}
	on := func(node string) int {
		return slices.IndexFunc(marked, func(m *columnCopy) bool { return m.node == node })
	}
	// A source that substitutes for the origin changed the column when it applied the change. Only its own mark says when that
	// was.
	since, dated := like.mark.Meaning.Since, source == like.mark.Author
	if i := on(source); i >= 0 {
		since, dated = marked[i].mark.XID, true
	}
	for _, m := range marked {
		if m.node == source {
			continue
		}
		f, err := r.openCopy(ctx, m.node, m.mark)
		if err != nil {
			return c, err
		}
		if f != nil {
			f.first, f.twice, c.targets = m.first && dated, m.twice, append(c.targets, f)
		}
	}
	c.source, err = r.openByName(ctx, source, like)
	if err != nil || c.source == nil { // if its schema has not just changed again, the column is about to be dropped
		return c, cmp.Or(err, r.checkOriginUnchanged(ctx))
	}
	c.source.mark.XID = since
	c.source.at, err = commitTime(ctx, c.source.to, since)
	if err != nil {
		return c, postgres.Wrap(source, err)
	}
	for _, node := range r.Sound {
		if node == source || on(node) >= 0 {
			continue
		}
		other, err := r.openByName(ctx, node, like)
		if err != nil {
			return c, err
		}
		if other != nil {
			c.others = append(c.others, other)
		}
	}
	return c, nil
}

// openByName is openCopy for a node without a mark. It returns nil if the node has no column with that name and type.
func (r *Run) openByName(ctx context.Context, node string, like *columnCopy) (*columnCopy, error) {
	var there []mark.Schema
	err := r.Servers[node].JSON(ctx, &there, `SELECT coalesce(jsonb_agg(jsonb_build_object('table', attrelid::bigint, 'column', attnum)), '[]')
		FROM pg_attribute WHERE attrelid = to_regclass($1) AND attname = $2`, like.table.SQL(), like.Name)
	if err != nil || len(there) == 0 {
		return nil, err
	}
	c, err := r.openCopy(ctx, node, there[0])
	if c != nil && c.Type != like.Type {
		postgres.Hangup(c.to)
		return nil, nil
	}
	return c, err
}

// changedAt returns the commit timestamp that parts a node's writes with the old meaning from those with the new.
func (c *columnCopies) changedAt(node string) int64 {
	for _, f := range slices.Concat(c.targets, c.marked) {
		if f.node == node && f.mark.Meaning.Evidence != "" {
			return f.at
		}
	}
	return c.source.at
}

// absent reports whether nothing shows when a node has changed the column, if at all.
func (c *columnCopies) absent(node string) bool {
	return !slices.ContainsFunc(slices.Concat(c.all(), c.marked), func(f *columnCopy) bool {
		return f.node == node || f.mark.Author == node
	})
}

// isLate reports whether a write that a node has received may have the old meaning, and no earlier plan has checked it.
func (c *columnCopies) isLate(w write, on *columnCopy) bool {
	writer := w.by.Author
	if c.absent(writer) {
		return writer != db.Deployment
	}
	unchecked := slices.ContainsFunc(c.targets, func(f *columnCopy) bool {
		return f.first && (f == on || f.node == writer)
	})
	return (unchecked || w.copied) && w.by.At < c.changedAt(writer)
}

func (c *columnCopies) all() []*columnCopy {
	return slices.Concat([]*columnCopy{c.source}, c.targets, c.others)
}

func (c *columnCopies) close() {
	for _, f := range c.all() {
		if f != nil {
			postgres.Hangup(f.to)
		}
	}
}

// changesMeaning reports whether writes under the old table definition must be searched for.
func (c *columnCopies) changesMeaning() bool {
	return slices.ContainsFunc(c.targets, func(f *columnCopy) bool { return f.first && f.mark.Meaning.Evidence != "" })
}

// converts reports whether the targets have the correct values for their own writes under the old table definition.
func (c *columnCopies) converts() bool {
	return c.changesMeaning() && !slices.ContainsFunc(c.targets, func(f *columnCopy) bool {
		exact := f.mark.Meaning.Evidence == renamed || f.mark.Meaning.Evidence == converted
		return f.first && (f.twice || !exact)
	})
}

// supersede makes the mark of a column that has changed again cover its earlier change too.
func (c *columnCopy) supersede(earlier *columnCopy) {
	now, was := &c.mark.Meaning, earlier.mark.Meaning
	if !isRecorded(c.mark) || !isRecorded(earlier.mark) {
		return
	}
	if earlier.first != c.first { // only the later change needs work: the earlier mark is for a node that is away
		return
	}
	c.twice = earlier.twice || now.Evidence != "" && was.Since != now.Since
	now.Since = was.Since
	if now.Evidence == "" || was.Evidence == shipped {
		now.Evidence = was.Evidence
	}
}

// onlyCast reports whether the node has merely cast values that the origin converted in an unknown way.
func onlyCast(m mark.Meaning) bool {
	return !slices.Contains([]string{"", renamed, converted, shipped}, m.Evidence) && m.From == 0
}

// savedWhole reports whether the node's old values were already saved with the whole column.
func (c *columnCopy) savedWhole() bool {
	return c.mark.Meaning.Evidence == unknownSaved || c.mark.Meaning.Evidence == partlySaved
}

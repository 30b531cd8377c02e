package schemachange

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/db"
	"healer/postgres"
	"healer/postgres/mark"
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
	// unchecked has the keys of the rows that were written on this node before the source's value replaced the result of the
	// cast.
	unchecked map[string]bool
}

// columnCopies is one column on the source, whose values are authoritative, and on the targets that get those values.
type columnCopies struct {
	source  *columnCopy
	targets []*columnCopy
	// others are the nodes that got the new definition in another way. Stale values reach them too.
	others []*columnCopy
	// since is the transaction that changed the column's meaning on the source.
	since uint32
	// marked has the column on every node that has applied the change, from whichever origin. These copies have no session.
	marked []*columnCopy
	// replaced counts the replaced values. doubts has the rows whose value may have the old meaning.
	replaced int64
	doubts   map[string]doubt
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
	c := &columnCopy{mark: m, unchecked: map[string]bool{}}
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
	c = &columnCopies{since: like.mark.Meaning.Since, doubts: map[string]doubt{}}
	on := func(node string) int {
		return slices.IndexFunc(marked, func(m *columnCopy) bool { return m.node == node })
	}
	// A source that substitutes for the origin changed the column when it applied the change. Only its own mark says when that
	// was.
	dated := source == like.mark.Author
	if i := on(source); i >= 0 {
		c.since, dated = marked[i].mark.XID, true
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
	for _, node := range r.Sound {
		if node == source || on(node) >= 0 || !c.renamed() {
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

// followed returns the column on a node that got the change of meaning from another node; nil if no mark shows that.
func (c *columnCopies) followed(node string) *columnCopy {
	all := slices.Concat(c.targets, c.marked)
	if i := slices.IndexFunc(all, func(f *columnCopy) bool { return f.node == node && f.mark.Meaning.Evidence != "" }); i >= 0 {
		return all[i]
	}
	return nil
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

// renamed reports whether some target has the correct values for its own writes under the old table definition.
func (c *columnCopies) renamed() bool {
	return slices.ContainsFunc(c.targets, func(f *columnCopy) bool { return f.first && f.renamed() })
}

func (c *columnCopy) renamed() bool {
	return (c.mark.Meaning.Evidence == renamed || c.mark.Meaning.Evidence == converted) && !c.twice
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

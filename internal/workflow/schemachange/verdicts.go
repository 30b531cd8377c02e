package schemachange

import (
	"context"
	"slices"

	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/postgres"
)

// staleRounds is how often stale values are replaced that clients keep passing on.
const staleRounds = 4

// judged traces a column when all has arrived that was written so far, and settles its stale values.
func (r *Run) judged(ctx context.Context, c *columnCopies) (*tracing, error) {
	if err := r.barrier(ctx); err != nil {
		return nil, err
	}
	t, err := r.trace(ctx, c)
	if err != nil {
		return nil, err
	}
	return t, t.judge(ctx)
}

// setRight replaces the stale values on all nodes, where the right ones are known.
func (r *Run) setRight(ctx context.Context, c *columnCopies) (*tracing, error) {
	t, err := r.judged(ctx, c)
	if err != nil {
		return nil, err
	}
	rows := t.where(func(row *trace) bool { return len(row.right) > 0 })
	for round, before := 0, int64(-1); round < staleRounds && c.replaced != before && len(rows) > 0; round++ {
		before = c.replaced
		for _, on := range c.all() {
			if err := r.replaceStale(ctx, c, on, rows); err != nil {
				return nil, err
			}
		}
		if err := r.barrier(ctx); err != nil {
			return nil, err
		}
	}
	return t, nil
}

// doubtRest notes the rows that still have a stale or suspect value, when followers have no other one left to pass on.
func (r *Run) doubtRest(ctx context.Context, t *tracing) error {
	rows := t.where(func(row *trace) bool { return len(row.right)+len(row.suspect) > 0 })
	if len(rows) == 0 {
		return nil
	}
	if err := r.barrier(ctx); err != nil {
		return err
	}
	// A second conversion has made another value of a stale one, and no history shows which.
	twice := slices.ContainsFunc(t.followers, func(f *columnCopy) bool { return f.twice })
	now, err := t.source.versions(ctx, keysOf(rows), "true")
	for i, v := range now {
		if v != nil && (twice || rows[i].doubts(label(v.value))) {
			t.doubts[v.key.ID()] = doubt{v.key, rows[i].awaits}
		}
	}
	return err
}

// doubts reports whether a value of the row may be of the old meaning.
func (t *trace) doubts(value string) bool {
	if right, known := t.right[value]; known {
		return label(right) != value
	}
	return t.suspect[value]
}

func (r *Run) replaceStale(ctx context.Context, c *columnCopies, on *columnCopy, all []*trace) error {
	for rows := range slices.Chunk(all, valuesAtOnce) {
		has, err := on.versions(ctx, keysOf(rows), "true")
		if err != nil {
			return err
		}
		var wrong []replacement
		for i, v := range has {
			if v == nil {
				continue
			}
			if right, known := rows[i].right[label(v.value)]; known && label(right) != label(v.value) {
				wrong = append(wrong, replacement{v, right, true})
			}
		}
		n, err := r.replace(ctx, on, wrong, "true", reasonOldShape)
		if c.replaced += n; err != nil {
			return err
		}
	}
	return nil
}

// judge asks the followers about the rows that they have written in the old shape, or may have converted twice, and about those
// that repairs have copied. One that has followed in an earlier plan has the source's values by now, and knows nothing more.
func (t *tracing) judge(ctx context.Context) error {
	asked := slices.DeleteFunc(slices.Clone(t.followers), func(f *columnCopy) bool { return !f.first })
	for _, f := range asked {
		answers := func(row *trace) bool {
			return row.writer == f.node || row.writers[f.node] && !slices.ContainsFunc(asked, func(o *columnCopy) bool { return o.node == row.writer })
		}
		rows := t.where(func(row *trace) bool { return row.entangled || row.copied || len(row.stale) > 0 && answers(row) })
		said, err := f.testimony(ctx, keysOf(rows))
		if err != nil {
			return postgres.Wrap(f.node, err)
		}
		for i, row := range rows {
			if answers(row) {
				row.settle(row.verdict(said[i]))
			}
			if said[i] != nil && !said[i].written {
				row.weigh(label(said[i].value))
			}
		}
	}
	return nil
}

// settle gives the row's stale values the right one, or else makes them suspect.
func (t *trace) settle(right []byte, known bool) {
	for value := range t.stale {
		switch _, settled := t.right[value]; {
		case settled:
		case known:
			t.right[value] = right
			delete(t.suspect, label(right))
		default:
			t.suspect[value] = true
		}
	}
}

// weigh takes into account the value that the row has had on a follower since the rename.
func (t *trace) weigh(value string) {
	switch {
	case t.stale[value]:
	case t.entangled && !t.fresh[value]:
		t.suspect[value] = true
	case t.copied && !t.entangled: // the repair has brought the same
		delete(t.suspect, value)
	}
}

func keysOf(rows []*trace) (keys []keyset.Key) {
	for _, row := range rows {
		keys = append(keys, row.key)
	}
	return keys
}

// testimony is a row on a follower.
type testimony struct {
	// value is in the column. written is set if it was stored since the node followed, foreign if that was for another node.
	value            []byte
	written, foreign bool
}

// testimony returns nil for a row that is gone, and for all unless the node's own values are right: a cast proves nothing.
func (c *columnCopy) testimony(ctx context.Context, keys []keyset.Key) ([]*testimony, error) {
	out := make([]*testimony, len(keys))
	if !c.renamed() {
		return out, nil
	}
	got, err := lookUp(ctx, c.to, c.table, keys, "t."+schema.QuoteIdent(c.Name), "NOT "+storedBy(c.mark.XID), db.StoredUnder+" <> 0")
	for i, row := range got {
		if row != nil {
			out[i] = &testimony{value: row[0], written: db.IsTrue(row[1]), foreign: db.IsTrue(row[1]) && db.IsTrue(row[2])}
		}
	}
	return out, err
}

// verdict is the right value of a row with a stale one, if the follower has it.
func (t *trace) verdict(said *testimony) (right []byte, known bool) {
	if said == nil {
		return nil, false
	}
	value := label(said.value)
	if t.entangled {
		return said.value, t.fresh[value]
	}
	return said.value, !t.stale[value] || len(t.writers) == 1 && !said.foreign // else a stale value has come back to it
}

package schemachange

import (
	"context"
	"slices"

	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/postgres"
)

// staleRounds is the maximum number of passes that replace stale values, which clients may keep writing back.
const staleRounds = 4

// traceAndJudge waits for replication, traces a column, and determines the correct values for its stale ones.
func (r *Run) traceAndJudge(ctx context.Context, c *columnCopies) (*tracing, error) {
	if err := r.barrier(ctx); err != nil {
		return nil, err
	}
	t, err := r.trace(ctx, c)
	if err != nil {
		return nil, err
	}
	return t, t.judge(ctx)
}

// correctStale replaces the stale values on all nodes, where the correct values are known.
func (r *Run) correctStale(ctx context.Context, c *columnCopies) (*tracing, error) {
	t, err := r.traceAndJudge(ctx, c)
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

// doubtRest records the rows that still have a stale or suspect value. It runs once the targets have no other value left to
// replicate.
func (r *Run) doubtRest(ctx context.Context, t *tracing) error {
	rows := t.where(func(row *trace) bool { return len(row.right)+len(row.suspect) > 0 })
	if len(rows) == 0 {
		return nil
	}
	if err := r.barrier(ctx); err != nil {
		return err
	}
	// A second conversion has turned a stale value into another one, which the WAL does not show.
	twice := slices.ContainsFunc(t.targets, func(f *columnCopy) bool { return f.twice })
	now, err := t.source.versions(ctx, keysOf(rows), "true")
	for i, v := range now {
		if v != nil && (twice || rows[i].doubts(label(v.value))) {
			t.doubts[v.key.ID()] = doubt{v.key, rows[i].awaits}
		}
	}
	return err
}

// doubts reports whether a value of the row may have the old meaning.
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
		c.replaced += n
		if err != nil {
			return err
		}
	}
	return nil
}

// judge looks up on each target the rows that it wrote under the old table definition, that it may have converted twice, or that
// repairs have copied. It skips targets that applied the change in an earlier plan: they have the source's values by now, and so
// no further evidence.
func (t *tracing) judge(ctx context.Context) error {
	asked := slices.DeleteFunc(slices.Clone(t.targets), func(f *columnCopy) bool { return !f.first })
	for _, f := range asked {
		answers := func(row *trace) bool {
			return row.writer == f.node || row.writers[f.node] && !slices.ContainsFunc(asked, func(o *columnCopy) bool { return o.node == row.writer })
		}
		rows := t.where(func(row *trace) bool {
			return row.mayBeConvertedTwice || row.copied || len(row.stale) > 0 && answers(row)
		})
		said, err := f.targetRows(ctx, keysOf(rows))
		if err != nil {
			return postgres.Wrap(f.node, err)
		}
		for i, row := range rows {
			if answers(row) {
				row.setRightValue(row.rightValue(said[i]))
			}
			if said[i] != nil && !said[i].written {
				row.checkAgainstTarget(label(said[i].value))
			}
		}
	}
	return nil
}

// setRightValue records the correct value for the row's stale values or, if it is unknown, flags them as suspect.
func (t *trace) setRightValue(right []byte, known bool) {
	for value := range t.stale {
		switch _, resolved := t.right[value]; {
		case resolved:
		case known:
			t.right[value] = right
			delete(t.suspect, label(right))
		default:
			t.suspect[value] = true
		}
	}
}

// checkAgainstTarget updates the suspect values, given the value that the row has had on a target since the rename.
func (t *trace) checkAgainstTarget(value string) {
	switch {
	case t.stale[value]:
	case t.mayBeConvertedTwice && !t.fresh[value]:
		t.suspect[value] = true
	case t.copied && !t.mayBeConvertedTwice: // the repair wrote this same value
		delete(t.suspect, value)
	}
}

func keysOf(rows []*trace) (keys []keyset.Key) {
	for _, row := range rows {
		keys = append(keys, row.key)
	}
	return keys
}

// targetRow is a row's current state on a target.
type targetRow struct {
	// value is the column's value. written is set if the row was stored after the node applied the change, and foreign if that
	// write came from another node.
	value            []byte
	written, foreign bool
}

// targetRows reads the rows with these keys. An entry is nil if the row is gone. All are nil unless the node's own values are
// known to be correct, because the result of a cast proves nothing.
func (c *columnCopy) targetRows(ctx context.Context, keys []keyset.Key) ([]*targetRow, error) {
	out := make([]*targetRow, len(keys))
	if !c.renamed() {
		return out, nil
	}
	got, err := lookUp(ctx, c.to, c.table, keys, "t."+schema.QuoteIdent(c.Name), "NOT "+storedBy(c.mark.XID), db.StoredUnder+" <> 0")
	for i, row := range got {
		if row != nil {
			out[i] = &targetRow{value: row[0], written: db.IsTrue(row[1]), foreign: db.IsTrue(row[1]) && db.IsTrue(row[2])}
		}
	}
	return out, err
}

// rightValue returns the correct value for a row with a stale one, if the target has it.
func (t *trace) rightValue(said *targetRow) (right []byte, known bool) {
	if said == nil {
		return nil, false
	}
	value := label(said.value)
	if t.mayBeConvertedTwice {
		return said.value, t.fresh[value]
	}
	return said.value, !t.stale[value] || len(t.writers) == 1 && !said.foreign // otherwise a stale value was replicated back
}

package schemachange

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/internal/data/repair/gate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/postgres"
)

// version is a row's value on a node.
type version struct {
	key   keyset.Key
	value []byte
	by    keyset.Stamp
	// written is set if a client has written the row since the node applied the change. chosen is set if the row meets the
	// caller's condition.
	written, chosen bool
}

// label encodes a value as a string that also distinguishes NULL.
func label(value []byte) string {
	if value == nil {
		return "n"
	}
	return "v" + string(value)
}

func present(all []*version) []*version {
	return slices.DeleteFunc(all, func(v *version) bool { return v == nil })
}

// eachVersion calls do with the rows that a node has stored since it changed the column.
func (r *Run) eachVersion(ctx context.Context, c *columnCopy, do func(write)) error {
	query := selectValues(c.table, c.Name, db.StampOf("t")) + " WHERE NOT " + storedBy(c.mark.XID)
	return r.fetch(ctx, c.node, query, func(rows db.Rows) error {
		for _, row := range rows {
			end := len(row) - 1
			by := db.ParseStamp(string(row[end]), c.authors)
			do(write{version: version{key: keyOf(row[1:end]), value: row[0], by: by}, after: true})
		}
		return nil
	})
}

// versions reads the rows with these keys. An entry is nil if the row does not exist.
func (c *columnCopy) versions(ctx context.Context, keys []keyset.Key, condition string) (out []*version, _ error) {
	var got db.Rows
	err := retryOnLock(ctx, func() (err error) {
		got, err = lookUp(ctx, c.to, c.table, keys, "t."+schema.QuoteIdent(c.Name), db.StampOf("t"), "NOT "+storedBy(c.mark.XID), condition)
		return postgres.Wrap(c.node, err)
	})
	out = make([]*version, len(got))
	for i, row := range got {
		if row != nil {
			out[i] = &version{keys[i], row[0], db.ParseStamp(string(row[1]), c.authors), db.IsTrue(row[2]), db.IsTrue(row[3])}
		}
	}
	return out, err
}

// The reasons for which values are saved.
const (
	// reasonOldShape: the value was written for the column's old meaning.
	reasonOldShape = "old_shape"
	// reasonComputed: the node computed a different value than the origin.
	reasonComputed = "computed"
)

// replacement is the new value for a row version. The old value is saved if keep is set; otherwise it is NULL, or was already
// saved with the whole column.
type replacement struct {
	*version
	with []byte
	keep bool
}

// replace writes the rows that still have their old value and meet the condition. It does not check foreign keys, because the
// referencing and the referenced column get their new values (from the node on which the migration ran) at different times, and
// disagree in between. The constraint watcher reports anything that is still broken at the end.
func (r *Run) replace(ctx context.Context, c *columnCopy, all []replacement, condition, reason string) (int64, error) {
	if len(all) == 0 {
		return 0, nil
	}
	var rows db.Rows
	var saved []gate.Saved
	for _, v := range all {
		rows = append(rows, slices.Concat([][]byte{v.with}, v.key.Values(), [][]byte{v.value}))
		if !v.keep {
			continue
		}
		s := c.saved(v.version, gate.Overwritten, reason)
		s.Compared, s.Stands = s.Columns, schema.Digest(append(v.key.Values(), v.with))
		saved = append(saved, s)
	}
	// These rows do not count towards the size limit of a repair: a conversion changes all rows, and stopping for approval would
	// leave it half done.
	if err := r.nodes.Repair.Admit(ctx, gate.Intent{Table: c.table.Name, Nodes: []string{c.node}, Rows: len(rows)}); err != nil {
		return 0, err
	}
	if len(saved) > 0 {
		if err := r.nodes.Repair.Save(ctx, saved); err != nil {
			return 0, err
		}
	}
	still := fmt.Sprintf("%s AND t.%s::text IS NOT DISTINCT FROM v.was::%s::text", condition, schema.QuoteIdent(c.Name), c.Type)
	return c.write(ctx, c.update(rows, still, "was"))
}

// saved returns a value with its key, for saving.
func (c *columnCopy) saved(v *version, fate gate.Fate, reason string) gate.Saved {
	key := schema.KeyNames(c.table.Keys[0].Columns)
	return gate.Saved{
		Table: c.table.Name, KeyColumns: key, Key: v.key, Node: c.node, Fate: fate, Reason: reason,
		Author: v.by.Author, At: v.by.Time(), SavedAt: time.Now(),
		Columns: append(slices.Clone(key), c.Name), Values: append(v.key.Values(), v.value),
	}
}

package schemachange

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/internal/data/keyset"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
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

// eachVersion calls do, in batches, with a node's rows that were written after the transaction since.
func (r *Run) eachVersion(ctx context.Context, c *columnCopy, since uint32, do func([]*version)) error {
	query := selectValues(c.table, c.Name, db.StampOf("t")) + " WHERE NOT " + storedBy(since)
	return r.fetch(ctx, c.node, query, func(rows db.Rows) error {
		all := make([]*version, len(rows))
		for i, row := range rows {
			end := len(row) - 1
			all[i] = &version{key: keyOf(row[1:end]), value: row[0], by: db.ParseStamp(string(row[end]), c.authors), written: true}
		}
		do(all)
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
	key := schema.KeyNames(c.table.Keys[0].Columns)
	columns := append(slices.Clone(key), c.Name)
	var rows db.Rows
	var saved []gate.Saved
	for _, v := range all {
		rows = append(rows, slices.Concat([][]byte{v.with}, v.key.Values(), [][]byte{v.value}))
		if !v.keep {
			continue
		}
		saved = append(saved, gate.Saved{
			Table: c.table.Name, KeyColumns: key, Key: v.key, Node: c.node, Fate: gate.Overwritten, Reason: reason, Author: v.by.Author, At: v.by.Time(),
			Columns: columns, Values: append(v.key.Values(), v.value), SavedAt: time.Now(), Compared: columns, Stands: schema.Digest(append(v.key.Values(), v.with)),
		})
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

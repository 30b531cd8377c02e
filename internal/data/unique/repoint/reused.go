package repoint

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"healer/internal/data/repair/integrity"
	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Children are found by the referenced values. If those are not the key, a third row may have taken them since the first row
// was removed, and may have children of its own. A node that has skipped the third row would mistake these for late children
// of the first, so all nodes are checked.

// reuse identifies a combination, and the referenced columns in which a third row now has the values of its first row.
type reuse struct{ combination, columns string }

func (r reference) reuseOf(m *move) reuse { return reuse{m.ID(), schema.ColumnList(r.parent)} }

func (w *Writer) findReused(ctx context.Context, verdicts []duplicate.Verdict) (map[reuse]bool, error) {
	byTable, reused := map[topology.TableName][]move{}, map[reuse]bool{}
	for _, v := range verdicts {
		if v.Outcome == duplicate.Combine && len(v.Referenced) > 0 {
			byTable[v.Table] = append(byTable[v.Table], move{Duplicate: v.Duplicate})
		}
	}
	for name, all := range byTable {
		for _, n := range w.nodes {
			parent, references, err := n.referencesTo(ctx, name)
			for _, r := range references {
				if err == nil {
					err = n.readReused(ctx, parent, r, r.moves(all), reused)
				}
			}
			if err != nil {
				return nil, n.Wrap(err)
			}
		}
	}
	return reused, nil
}

// readReused adds the reused values for one reference.
func (n *node) readReused(ctx context.Context, parent *table, r reference, moves []*move, into map[reuse]bool) error {
	if len(moves) == 0 {
		return nil
	}
	var same []string
	for _, name := range r.parent {
		c, _ := parent.Column(name)
		same = append(same, "t."+schema.QuoteIdent(name)+" "+cmp.Or(c.EqualityOperator, "=")+" p."+schema.QuoteIdent(name))
	}
	parents := r.parents(parent, fromOf(moves))
	rows, err := db.Query(ctx, n.Conn, "SELECT k.i, "+schema.ColumnList(parent.stored)+
		" FROM "+parents.SQL+" JOIN "+parent.Only()+" AS t ON "+strings.Join(same, " AND "), parents.Params...)
	for _, row := range rows {
		var i int64
		if err := db.Numbers(row, &i); err != nil {
			return err
		}
		if m := moves[i-1]; !parent.marks(m.Duplicate, integrity.RowOf(parent.stored, row[1:])) {
			into[r.reuseOf(m)] = true
		}
	}
	return err
}

// marks reports whether a row is one of the two rows of a recorded duplicate.
func (t *table) marks(d topology.Duplicate, row integrity.Row) bool {
	key, has := t.KeyOn(d.Columns), new(keyset.Table).KeyOf(valuesOf(row, d.Columns))
	return key != nil && slices.ContainsFunc(d.Keys[:], func(marked []string) bool {
		return slices.Equal(schema.Spelling(key, marked), schema.Spelling(key, has))
	})
}

package replay

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// takeFilled gives a row without a key the values that its writer has filled in since. A backfill finds such a row
// only as the migration's node had it, so the writer has computed its own, and its later changes name the row by them.
//
// A version that the writer has replaced has no such values. An UPDATE then leaves them alone, and an INSERT is made
// by the row's next change.
func (l *backlogPass) takeFilled(ctx context.Context, b *apply.Table, m *wal.Change) (*wal.Change, error) {
	var filled []int
	for at, c := range b.Rel.Columns {
		if c.Filled {
			filled = append(filled, at)
		}
	}
	if len(filled) == 0 || !l.tx.apply || !l.settles() {
		return m, nil
	}
	l.backlog.ContestTable(b.Rel.Table) // another pass would not know of a postponed row
	r := l.reshaper
	own := *m
	own.New = slices.Clone((&apply.Change{Table: b, Old: m.Old, New: m.New}).After())
	if m.Old != nil && r.postponed[rowID(b, m.Old)] > 0 {
		r.postponed[rowID(b, m.Old)]--
		if m.Kind == wal.MsgDelete {
			return nil, nil
		}
		own = wal.Change{Kind: wal.MsgInsert, Tx: m.Tx, Rel: m.Rel, New: own.New}
	}
	if m.Kind == wal.MsgDelete {
		return m, nil
	}
	got, err := r.readFilled(ctx, b, own.New, filled)
	if len(got) == 0 && own.Kind == wal.MsgInsert {
		r.postponed[rowID(b, own.New)]++
		return nil, err
	}
	if len(got) == 0 {
		return m, err
	}
	for i, at := range filled {
		own.New[at] = datumOf(got[0][i])
	}
	return &own, nil
}

func rowID(b *apply.Table, row wal.Tuple) string {
	values := make([][]byte, len(b.KeyAt))
	for i, at := range b.KeyAt {
		values[i] = row[at].Value()
	}
	return fmt.Sprint(b.Rel.Table, schema.Digest(values))
}

// readFilled finds the writer's row by the text of its other columns, which needs no operator or cast of their types.
func (r *reshaper) readFilled(ctx context.Context, b *apply.Table, row wal.Tuple, filled []int) (db.Rows, error) {
	var names []string
	for _, at := range filled {
		names = append(names, b.Rel.Columns[at].Name)
	}
	const same = `CASE WHEN num_nulls(t.%s) = 0 THEN concat(t.%[1]s) END COLLATE "C" IS NOT DISTINCT FROM $%d::text`
	conditions := []string{"true"}
	var values [][]byte
	for i, at := range b.KeyAt {
		conditions = append(conditions, fmt.Sprintf(same, schema.QuoteIdent(b.Key[i].Name), i+1))
		values = append(values, row[at].Value())
	}
	sql := fmt.Sprintf("SELECT %s FROM %s t WHERE %s LIMIT 1",
		schema.ColumnList(names), b.Tab.Only(), strings.Join(conditions, " AND "))
	return db.Query(ctx, r.conn, sql, values...)
}

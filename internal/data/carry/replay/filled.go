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
	got, err := l.readFilled(ctx, b, own.New, filled)
	if len(got) == 0 && own.Kind == wal.MsgInsert {
		r.postponed[rowID(b, own.New)]++
		return nil, err
	}
	if len(got) == 0 {
		return m, err
	}
	for i, at := range filled {
		own.New[at] = datumOf(got[i])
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

// readFilled returns the filled values of a writer's row that equals this one in all other columns; nil if there is
// none. A volatile fill has given each such row its own values. Those that the target lacks are then used once each.
func (l *backlogPass) readFilled(ctx context.Context, b *apply.Table, row wal.Tuple, filled []int) ([][]byte, error) {
	r, id := l.reshaper, rowID(b, row)
	if values, known := r.common[id]; known {
		return values, nil
	}
	unused, known := r.unused[id]
	if !known {
		query := filledQuery(b, row, filled)
		all, err := db.Query(ctx, r.conn, query.SQL, query.Params...)
		if err != nil || len(all) == 0 {
			return nil, err
		}
		if len(all) == 1 {
			return all[0], nil
		}
		first := schema.Digest(all[0])
		if !slices.ContainsFunc(all, func(values [][]byte) bool { return schema.Digest(values) != first }) {
			r.common[id] = all[0]
			return all[0], nil
		}
		unused, err = l.lacking(ctx, query, all)
		if err != nil {
			return nil, err
		}
	}
	r.unused[id] = unused[min(1, len(unused)):]
	if len(unused) == 0 {
		return nil, nil
	}
	return unused[0], nil
}

// lacking returns the rows that are left after each of the query's rows on the target has cancelled one.
func (l *backlogPass) lacking(ctx context.Context, query db.Statement, rows db.Rows) (db.Rows, error) {
	if err := l.target.Drain(ctx); err != nil { // the query needs the connection
		return nil, err
	}
	there, err := l.session.Read(ctx, query)
	copies := map[string]int{}
	for _, values := range there {
		copies[schema.Digest(values)]++
	}
	return slices.DeleteFunc(rows, func(values [][]byte) bool {
		digest := schema.Digest(values)
		copies[digest]--
		return copies[digest] >= 0
	}), err
}

// filledQuery finds rows by the text of their other columns, which needs no operator or cast of their types.
func filledQuery(b *apply.Table, row wal.Tuple, filled []int) db.Statement {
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
	sql := fmt.Sprintf("SELECT %s FROM %s t WHERE %s", schema.ColumnList(names), b.Tab.Only(), strings.Join(conditions, " AND "))
	return db.Statement{SQL: sql, Params: values}
}

package duplicate

import (
	"cmp"
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// mostOptionalMarks limits the duplicates that a backlog marks (records on the server, to be decided later) only to save time, in
// tables that nothing references. A mark is a replication origin, and PostgreSQL scans all of them to create another. Beyond this
// number, deciding duplicates one by one is faster.
const mostOptionalMarks = 1000

var _ apply.Screener = (*Backlog)(nil)

// Screens implements apply.Screener.
func (l *Backlog) Screens(table topology.TableName) bool { return Defers(l.Settlement, table) }

// Screen implements apply.Screener. It does not check whether the provider still has the values; a later Review does.
func (l *Backlog) Screen(ctx context.Context, conn *pgconn.PgConn, b *wal.Binding, rows []apply.NewRow) ([]*apply.Obstacle, error) {
	l.deciding.Lock()
	defer l.deciding.Unlock()
	on, err := l.sides(ctx, b)
	if err != nil {
		return nil, err
	}
	t := on[l.node]
	found, err := t.collisions(ctx, conn, rows)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	keys := make([]keyset.Key, len(found))
	for i, d := range found {
		keys[i] = d.rows.other()
	}
	committed, err := t.versions(ctx, b.Rel.Names(), keys)
	if err != nil {
		return nil, err
	}
	out := make([]*apply.Obstacle, len(rows))
	var marks []topology.Duplicate
	for i, d := range found {
		if other := committed[i]; other.Present {
			out[d.change] = &apply.Obstacle{Key: keys[i], By: other.Stamp, Index: d.Index}
			marks = append(marks, AsMarked(d, l.provider, cmp.Or(other.Stamp.Author, l.node)))
		}
	}
	if marked, err := l.postponeAll(ctx, b, t, marks); !marked || err != nil {
		return nil, err
	}
	return out, nil
}

// collisions returns the first collision of each row, ignoring existing rows that the backlog changes before it.
func (t *partyTable) collisions(ctx context.Context, conn *pgconn.PgConn, rows []apply.NewRow) (found []Duplicate, err error) {
	values, met := make([]integrity.Row, len(rows)), map[int]bool{}
	for i, row := range rows {
		values[i] = row.Values
	}
	err = t.inTheWay(ctx, conn, values, func(d Duplicate) {
		row, other := rows[d.change], d.rows.other()
		if !met[d.change] && !row.Changed(other) && !slices.Equal(row.Key, other) {
			d.Table, d.rows.incoming = t.tab.Name, row.Key.Encode()
			found, met[d.change] = append(found, d), true
		}
	})
	return found, t.on.wrap(err)
}

// postponeAll marks duplicates of one table, and reports whether it did.
func (l *Backlog) postponeAll(ctx context.Context, b *wal.Binding, t *partyTable, marks []topology.Duplicate) (bool, error) {
	if len(t.guard.Incoming) == 0 {
		l.optionalMarks += len(marks)
		if l.optionalMarks > mostOptionalMarks {
			return false, nil
		}
	}
	if err := l.admit(ctx, b, len(marks)); err != nil {
		return false, err
	}
	return l.docket.Defer(ctx, l.node, marks...)
}

package replay

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/topology"
)

// reshaper converts the changes of a backlog to the definitions that their tables now have on the origin. An apply worker
// cannot do that, because it only knows the names from the time of each change.
type reshaper struct {
	source *wal.Catalog
	conn   *pgconn.PgConn
	// added holds, for each relation, the values that the origin's existing rows received in columns that were added later.
	added wal.PerRelation[wal.Tuple]
	// postponed counts the rows without a key whose INSERT waits for their next change; see takeFilled.
	postponed map[string]int
	// unused has, for equal rows without a key, the filled values that have yet to reach the target; see readFilled.
	unused map[string]db.Rows
	// common has the filled values of equal rows that all got the same, so that they are not read again for each.
	common map[string][][]byte
}

// Dropping names a table that is about to be dropped or, if Column is set, one of its columns.
type Dropping struct {
	Table  topology.TableName
	Column string
	// Heir is the column's former name, if that name now belongs to a replacement column with the same values.
	Heir string
}

func (l *backlogPass) drops(table topology.TableName, column string) bool {
	return slices.ContainsFunc(l.gap.Dropping, func(d Dropping) bool { return d.Table == table && d.Column == column })
}

// droppedObjects tracks changes to tables and columns that the origin has dropped and the target is about to drop.
// These changes are normally applied, so that the target saves the final values. But the origin may have altered the
// objects before it dropped them, which no catalog shows any more. So once the target has rejected a change, changes to
// the dropped objects are skipped.
type droppedObjects struct{ met, leftOut bool }

// giveUp reports whether a pass over the gap that ended with err should be repeated without the changes to dropped objects.
func (d *droppedObjects) giveUp(err error) bool {
	if f, ok := errors.AsType[*topology.Fault](err); !ok || f.Class != topology.Permanent || !d.met || d.leftOut {
		return false
	}
	d.leftOut = true
	return true
}

// skipsDropped reports whether the target skips changes to the given table or column because the origin has dropped it.
func (l *backlogPass) skipsDropped(table topology.TableName, column string) bool {
	if !l.drops(table, column) {
		return false
	}
	l.dropped.met = true
	return l.dropped.leftOut
}

// addedSQL selects the columns of table $1 that were added with a default and without a rewrite, with the value that existing
// rows received. A partitioned table stores that value in its partitions. If $2 is set, it also selects the columns that gave
// existing rows NULL, because they may have been backfilled since, unless one of the publications $3 may have left them out.
const addedSQL = `SELECT attname, atttypid, min((attmissingval::text::text[])[1]) FROM pg_attribute
WHERE attrelid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_tree($1::oid)) || $1::oid) AND atthasmissing AND NOT attisdropped AND attgenerated = ''
GROUP BY attname, atttypid HAVING count(DISTINCT attmissingval::text) = 1
UNION ALL SELECT attname, atttypid, NULL FROM pg_attribute WHERE $2 AND attrelid = $1::oid AND attnum > 0 AND NOT (atthasdef OR attisdropped) AND attidentity = ''
	AND NOT EXISTS (SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
		WHERE pubname = ANY ($3::text[]) AND prattrs IS NOT NULL AND prrelid IN (attrelid, pg_partition_root(attrelid)))
ORDER BY 3, 1`

// reshape maps a relation to the names on the target. If the target has not run the origin's migration, the
// logged names are kept.
func (l *backlogPass) reshape(ctx context.Context, f *relation) error {
	if l.reshaper == nil || f.now != nil {
		return nil
	}
	now, err := l.reshaper.source.Present(ctx, f.rel)
	if err != nil {
		return err
	}
	f.now = &now
	m, err := l.migration(ctx, f)
	if err != nil {
		return err
	}
	l.moveKeyToHeir(m)
	l.leaveOutDropping(m)
	switch {
	case now.Dropped && (now.Replaced && !(l.journaled() && m.asLogged()) || m.old == nil || l.skipsDropped(now.Rel.Table, "")):
		f.ignore()
		return nil
	case m.lacks() != "", l.journaled() && len(l.gap.Dropping) == 0 && f.migrated() && m.asLogged():
		return nil
	case m.unclear() != nil:
		return codes.New(MigrationUnclear).On(l.gap.Source).
			Remedyf("if the table was altered on %s too, undo that there until it has caught up; "+
				"otherwise rebuild that node: healer node rebuild %s --dry-run", l.node, l.node).
			Errorf("table %s was altered on %s before %s had applied all earlier changes to it: %w",
				now.Rel.Table, l.gap.Source, l.node, m.unclear())
	}
	f.named = m.forTarget()
	for i, c := range now.Rel.Columns {
		if c.Dropped && !f.named.Columns[i].Dropped && l.skipsDropped(now.Rel.Table, f.named.Columns[i].Name) {
			f.named.Columns[i] = c
		}
	}
	return l.reshaper.readAdded(ctx, m)
}

// moveKeyToHeir sends the values of a dropped key column to its replacement, as when an integer key is replaced by a bigint
// copy. The WAL identifies rows only by the old column.
func (l *backlogPass) moveKeyToHeir(m migration) {
	now := m.now.Rel
	for i, logged := range m.rel.Columns {
		gone := now.Columns[i].Dropped || l.drops(now.Table, now.Columns[i].Name)
		if !logged.Key || !gone || !slices.ContainsFunc(l.gap.Dropping, func(d Dropping) bool { return d.Table == now.Table && d.Heir == logged.Name }) {
			continue
		}
		for heir, c := range now.Columns {
			if heir != i && c.Name == logged.Name {
				now.Columns[heir].Name, now.Columns[heir].Dropped = now.Columns[i].Name, true
			}
		}
		now.Columns[i] = logged
	}
}

// leaveOutDropping treats a table or column that the origin is about to drop as dropped, if the target has already dropped it.
func (l *backlogPass) leaveOutDropping(m migration) {
	rel := m.now.Rel
	if m.tab == nil {
		if l.drops(rel.Table, "") {
			m.now.Dropped, m.now.Replaced = true, m.old != nil
		}
		return
	}
	for i, c := range rel.Columns {
		if _, has := m.tab.Column(c.Name); !has && l.drops(rel.Table, c.Name) {
			rel.Columns[i].Dropped = true
		}
	}
}

// readAdded appends to a relation the columns that the origin has added since the change. They need values, because by now they
// may be NOT NULL without a default.
func (r *reshaper) readAdded(ctx context.Context, m migration) error {
	if m.tab == nil {
		return nil
	}
	whole := m.rel.Identity == wal.IdentityFull
	got, err := db.Query(ctx, r.conn, addedSQL, strconv.AppendUint(nil, uint64(m.rel.ID), 10), strconv.AppendBool(nil, !whole || len(m.tab.Keys) == 0),
		db.TextArray(r.source.Publications()))
	if err != nil {
		return err
	}
	values, _ := r.added.Of(m.rel)
	for _, row := range got {
		name := string(row[0])
		column, has := m.tab.Column(name)
		if !has || slices.Contains(m.named.Names(), name) {
			continue
		}
		filled := whole && row[2] == nil
		if filled && !column.NotNull {
			continue
		}
		var typ int64
		if err := db.Numbers(row[1:2], &typ); err != nil {
			return err
		}
		m.named.Columns = append(m.named.Columns, wal.RelColumn{Name: name, Type: uint32(typ), Key: whole, Filled: filled}) //nolint:gosec // an OID
		*values = append(*values, datumOf(row[2]))
	}
	return nil
}

// widened returns the change extended by the columns from readAdded. An UPDATE leaves these columns unchanged on the target.
func (r *reshaper) widened(m *wal.Change) *wal.Change {
	values, _ := r.added.Of(m.Rel)
	if len(*values) == 0 {
		return m
	}
	wide := *m
	wide.Raw = nil
	if m.Old != nil {
		wide.Old = slices.Concat(m.Old, *values)
	}
	switch m.Kind {
	case wal.MsgInsert:
		wide.New = slices.Concat(m.New, *values)
	case wal.MsgUpdate:
		wide.New = slices.Concat(m.New, slices.Repeat(wal.Tuple{{Kind: wal.DatumUnchanged}}, len(*values)))
	default:
	}
	return &wide
}

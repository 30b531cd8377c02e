package replay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/db"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// reshaper gives the changes of a backlog the shape that their tables have on F now. An apply worker cannot: it
// knows only the names from the time of each change.
type reshaper struct {
	source *wal.Catalog
	conn   *pgconn.PgConn
	// added has, for each relation, the values that F's rows have got in the columns that were added since.
	added wal.PerRelation[wal.Tuple]
}

// Dropping is a table, or with Column one of its columns.
type Dropping struct {
	Table  topology.TableName
	Column string
	// Heir is the name that the column has given up, if the one that has it now has the same values.
	Heir string
}

func (l *ownLog) drops(table topology.TableName, column string) bool {
	return slices.ContainsFunc(l.gap.Dropping, func(d Dropping) bool { return d.Table == table && d.Column == column })
}

// doomed is about the tables and columns that F has dropped, and T is about to. Their changes are applied, so that T saves
// their last values. But F may have altered them before it dropped them, which no catalog shows any more: once T has refused
// a change, they are left out.
type doomed struct{ met, leftOut bool }

// giveUp reports whether a pass that has ended so is to be repeated without them.
func (d *doomed) giveUp(err error) bool {
	if f, ok := errors.AsType[*topology.Fault](err); !ok || f.Class != topology.Permanent || !d.met || d.leftOut {
		return false
	}
	d.leftOut = true
	return true
}

// forgoes reports whether T does without the changes of something that F has dropped.
func (l *ownLog) forgoes(table topology.TableName, column string) bool {
	if !l.drops(table, column) {
		return false
	}
	l.doomed.met = true
	return l.doomed.leftOut
}

// addedSQL selects the columns of table $1 that gave existing rows a value, without a rewrite, when they were added.
// A partitioned table has that value in its partitions. If $2 is set, those that gave them NULL follow: a backfill may have come since.
const addedSQL = `SELECT attname, atttypid, min((attmissingval::text::text[])[1]) FROM pg_attribute
WHERE attrelid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_tree($1::oid)) || $1::oid) AND atthasmissing AND NOT attisdropped AND attgenerated = ''
GROUP BY attname, atttypid HAVING count(DISTINCT attmissingval::text) = 1
UNION ALL SELECT attname, atttypid, NULL FROM pg_attribute WHERE $2 AND attrelid = $1::oid AND attnum > 0 AND NOT (atthasdef OR attisdropped) AND attidentity = ''
	AND NOT EXISTS (SELECT FROM pg_publication_rel WHERE prattrs IS NOT NULL AND prrelid IN (attrelid, pg_partition_root(attrelid)))
ORDER BY 3, 1`

// reshape names a relation as T has it. Where T has not had F's migration, the logged names stay.
func (l *ownLog) reshape(ctx context.Context, f *relation) error {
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
	l.passKeyOn(m)
	l.leaveOutDropping(m)
	switch {
	case now.Dropped && (now.Replaced && !(l.journaled() && m.asLogged()) || m.old == nil || l.forgoes(now.Rel.Table, "")):
		f.ignore()
		return nil
	case m.lacks() != "", l.journaled() && len(l.gap.Dropping) == 0 && f.migrated() && m.asLogged():
		return nil
	case m.unclear() != nil:
		return &topology.Fault{
			Code: MigrationUnclear, Node: l.gap.Source,
			Err:  fmt.Errorf("table %s was altered while %s lacked changes of it: %w", now.Rel.Table, l.node, m.unclear()),
			Hint: "give the table its old columns on " + l.node + " until the link has caught up",
		}
	}
	f.named = m.forTarget()
	for i, c := range now.Rel.Columns {
		if c.Dropped && !f.named.Columns[i].Dropped && l.forgoes(now.Rel.Table, f.named.Columns[i].Name) {
			f.named.Columns[i] = c
		}
	}
	return l.reshaper.readAdded(ctx, m)
}

// passKeyOn has the values of a key column go to its heir, as when an integer key is replaced by a wider copy. The log identifies
// rows only by the old column.
func (l *ownLog) passKeyOn(m migration) {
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

// leaveOutDropping takes what F is about to drop for dropped, if T has dropped it.
func (l *ownLog) leaveOutDropping(m migration) {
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

// readAdded appends to a relation the columns that F has added since. They may be NOT NULL and have no default by now.
func (r *reshaper) readAdded(ctx context.Context, m migration) error {
	if m.tab == nil {
		return nil
	}
	got, err := db.Query(ctx, r.conn, addedSQL, strconv.AppendUint(nil, uint64(m.rel.ID), 10), strconv.AppendBool(nil, m.rel.Identity != wal.IdentityFull))
	if err != nil {
		return err
	}
	values, _ := r.added.Of(m.rel)
	for _, row := range got {
		name := string(row[0])
		if _, has := m.tab.Column(name); !has || slices.Contains(m.named.Names(), name) {
			continue
		}
		var typ int64
		if err := db.Numbers(row[1:2], &typ); err != nil {
			return err
		}
		m.named.Columns = append(m.named.Columns, wal.RelColumn{Name: name, Type: uint32(typ), Key: m.rel.Identity == wal.IdentityFull}) //nolint:gosec // an oid
		*values = append(*values, datumOf(row[2]))
	}
	return nil
}

// widened is the change with the columns of readAdded. An UPDATE leaves them as they are on T.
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

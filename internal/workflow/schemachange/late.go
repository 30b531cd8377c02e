package schemachange

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/repair/gate"
	"healer/internal/data/server/history"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// A node that applies a recorded change creates marks (records on its server of the work that is left) by itself: see
// sql/65-late.sql in package journal. Marks for a column are handled like those of any marked column. A mark for a whole table
// means that its late rows may lose data that no expression can convert. A row is late if the node wrote it before applying the
// change, and the origin had not received it when it made the change. Such rows are saved and reported.

// The evidence in a mark for a table, when more has happened than that a column or a name is gone.
const (
	// moved: the migration may have copied the values of a dropped column elsewhere.
	moved = "moved"
	// unmatched: the migration converted a key, or a table without a key, so a late row cannot be found on the other nodes.
	unmatched = "unmatched"
)

// record is the data that the event triggers store in Meaning.Conversion.
type record struct {
	// at is when the node applied the change, by its own clock.
	at int64
	// seen is the progress of each of the origin's subscriptions when it made the change.
	seen map[uint32]topology.LSN
	// defaults has the digests of the dropped columns' defaults.
	defaults []string
}

func recordOf(m mark.Schema) (r record, ok bool) {
	first, rest, _ := strings.Cut(m.Meaning.Conversion, " ")
	at, err := strconv.ParseInt(first, 10, 64)
	// Earlier versions of Healer stored conversion factors in this field.
	if err != nil || m.Column != 0 && !slices.Contains([]string{"", converted, shipped}, m.Meaning.Evidence) {
		return r, false
	}
	r = record{at: at, seen: map[uint32]topology.LSN{}}
	for field := range strings.FieldsSeq(rest) {
		var subscription uint32
		var progress uint64
		if _, err := fmt.Sscanf(field, "%d=%d", &subscription, &progress); err == nil {
			r.seen[subscription] = topology.LSN(progress)
		} else {
			r.defaults = append(r.defaults, field)
		}
	}
	return r, true
}

func isRecorded(m mark.Schema) bool {
	_, is := recordOf(m)
	return is
}

// MayHaveLateRows reports whether a mark is for a table or column of a recorded change whose origin has since received another node's
// transaction. Otherwise no late row has spread yet. origin is called with the name of that node.
func MayHaveLateRows(m mark.Schema, origin func(string) topology.NodeState) bool {
	made, recorded := recordOf(m)
	return recorded && m.Table != 0 && slices.ContainsFunc(origin(m.Author).Subscriptions, func(sub topology.Subscription) bool {
		return sub.Provider != "" && sub.Progress > made.seen[sub.ID]
	})
}

// lateTable is a marked table on the node that may have written late rows.
type lateTable struct {
	mark mark.Schema
	// The node's writes are late from the LSN from in its WAL up to the commit timestamp until.
	from  topology.LSN
	until int64
	// defaults has the digests of the dropped columns' defaults, as the event triggers have recorded them.
	defaults []string
	// parts has the OIDs of the table and its partitions. name is its name, unless it has been dropped.
	parts map[uint32]bool
	name  topology.TableName
	// lost are the rows to report. Its Table is empty if there are none.
	lost mark.Rows
}

// reportLateRows saves the late rows of all marked tables, and creates the marks that report them. It must run before the links
// catch up: until then a link's slot retains WAL that the history slot may not have.
func (r *Run) reportLateRows(ctx context.Context, all marksOfNodes) error {
	for node, marks := range all {
		byOrigin := map[string][]mark.Schema{}
		for _, m := range marks {
			if m.Table != 0 && m.Column == 0 {
				byOrigin[m.Author] = append(byOrigin[m.Author], m)
			}
		}
		for origin, marks := range byOrigin {
			if err := r.reportLateRowsOf(ctx, node, origin, marks); err != nil {
				return postgres.Wrap(node, err)
			}
			if err := r.forget(ctx, node, marks); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *Run) reportLateRowsOf(ctx context.Context, node, origin string, marks []mark.Schema) error {
	_, sub, err := r.nodes.Subscription(origin, node)
	if err != nil {
		return err
	}
	conn, err := r.open(ctx, node, db.TextSettings())
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	tables, from := make([]*lateTable, len(marks)), ^topology.LSN(0)
	for i, m := range marks {
		tables[i], err = readLateTable(ctx, conn, m, sub)
		if err != nil {
			return err
		}
		from = min(from, tables[i].from)
	}
	stream, err := r.openLateWAL(ctx, origin, sub, from)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }() // everything was read, or there is another error
	if err := r.saveLate(ctx, node, stream, wal.NewCatalog(stream, conn), tables); err != nil {
		return err
	}
	var names []string
	for _, t := range tables {
		if len(t.lost.Keys) > mostDoubts {
			t.lost = mark.Rows{Table: t.lost.Table}
		}
		if t.lost.Table.Name != "" {
			names = append(names, t.mark.Doubting(r.Servers[node].Database(), t.lost)...)
		}
	}
	return createMarks(ctx, conn, names)
}

// lateTableSQL selects the name of table $1, which may be dropped, with its OID and with those of its partitions.
const lateTableSQL = `SELECT nspname, relname, p.id FROM (SELECT relid::oid FROM pg_partition_tree($1::oid) UNION SELECT $1::oid) p(id)
	LEFT JOIN pg_class c ON c.oid = $1::oid LEFT JOIN pg_namespace n ON n.oid = relnamespace`

func readLateTable(ctx context.Context, conn *pgconn.PgConn, m mark.Schema, sub topology.Subscription) (*lateTable, error) {
	made, _ := recordOf(m)
	t := &lateTable{mark: m, from: made.seen[sub.ID], until: made.at, defaults: made.defaults, parts: map[uint32]bool{}}
	got, err := db.Query(ctx, conn, lateTableSQL, fmt.Append(nil, m.Table))
	for _, row := range got {
		id, _ := strconv.ParseUint(string(row[2]), 10, 32) // it is an oid
		t.name, t.parts[uint32(id)] = topology.TableName{Schema: string(row[0]), Name: string(row[1])}, true
	}
	return t, err
}

// openLateWAL opens the WAL of a subscription's provider from as early as possible: through the history slot, or else from what
// the subscription has yet to apply.
func (r *Run) openLateWAL(ctx context.Context, subscriber string, sub topology.Subscription, from topology.LSN) (*wal.Stream, error) {
	progress, err := r.Engine.Progress(ctx, subscriber, sub.Origin, false)
	if err != nil {
		return nil, err
	}
	if progress > from {
		log, err := history.Open(r.Engine, r.Servers[sub.Provider], sub.Provider)(ctx, from)
		switch {
		case errors.Is(err, history.ErrNoSlot), errors.Is(err, history.ErrNoPublication):
			r.nodes.Log.Warn("cannot read the node's recent WAL: only changes that are not yet replicated are checked for rows that a migration missed", "node", sub.Provider, "error", err)
		case err != nil || log.From <= progress:
			return log.Stream, err
		default:
			_ = log.Stream.Close(ctx) // nothing was read
		}
	}
	return r.links.Next(ctx, subscriber, sub, progress)
}

// saveLate saves the late rows that lose data, and records which of them to report.
func (r *Run) saveLate(ctx context.Context, node string, stream *wal.Stream, catalog *wal.Catalog, tables []*lateTable) error {
	var relations wal.PerRelation[wal.Present]
	var saved []gate.Saved
	for c, err := range wal.NewReader(stream).Changes(ctx) {
		if err != nil {
			return err
		}
		t := lateIn(tables, c)
		if t == nil {
			continue
		}
		now, known := relations.Of(c.Rel)
		if !known {
			*now, err = catalog.Present(ctx, c.Rel)
			if err != nil {
				return err
			}
		}
		saved = append(saved, t.judge(node, c, now)...)
		if len(saved) >= valuesAtOnce {
			if err := r.nodes.Repair.Save(ctx, saved); err != nil {
				return err
			}
			saved = nil
		}
	}
	if len(saved) == 0 {
		return nil
	}
	return r.nodes.Repair.Save(ctx, saved)
}

// lateIn returns the marked table for which a change is late, preferring the most serious evidence; nil if there is none.
func lateIn(tables []*lateTable, c *wal.Change) (found *lateTable) {
	for _, t := range tables {
		if evidence := t.mark.Meaning.Evidence; t.isLate(c) && (found == nil || evidence == unmatched || evidence == moved && found.mark.Meaning.Evidence != unmatched) {
			found = t
		}
	}
	return found
}

// isLate reports whether a change is a late write to this table, or to the table that had its name at the time.
func (t *lateTable) isLate(c *wal.Change) bool {
	return c.Rel != nil && c.Tx.Origin == "" && c.Tx.CommitLSN >= t.from && c.Tx.Time <= t.until && (c.Rel.Table == t.name || t.parts[c.Rel.ID])
}

// judge returns the row of a late change if it must be saved. An UPDATE sends a dropped column whether or not it changed it, so
// only an INSERT with a non-default value shows that a client still uses the column.
func (t *lateTable) judge(node string, c *wal.Change, now *wal.Present) []gate.Saved {
	whole := t.mark.Meaning.Evidence == unmatched || now.Replaced || c.New != nil && (now.Dropped || now.Unclear != nil)
	part, used := false, false
	for i, d := range c.New {
		if now.Rel.Columns[i].Dropped && d.Kind == wal.DatumText {
			part, used = true, used || c.Kind == wal.MsgInsert && !slices.Contains(t.defaults, digest(d.Value()))
		}
	}
	if !whole && !part {
		return nil
	}
	s := savedChange(c)
	s.Node, s.Author = t.mark.Author, node
	if whole || t.mark.Meaning.Evidence == moved || used {
		if t.lost.Table.Name == "" {
			t.lost = mark.Rows{Table: s.Table, Columns: s.KeyColumns}
		}
		if len(t.lost.Keys) <= mostDoubts && len(s.Key) == len(t.lost.Columns) {
			t.lost.Keys = append(t.lost.Keys, s.Key)
		}
	}
	return []gate.Saved{s}
}

// savedChange returns a change's row for saving, with the table and column names from the WAL. For a DELETE it has only the key.
func savedChange(c *wal.Change) gate.Saved {
	s := gate.Saved{Table: c.Rel.Table, Fate: gate.Discarded, Reason: reasonOldShape, At: keyset.Time(c.Tx.Time), SavedAt: time.Now()}
	row := c.New
	if row == nil {
		row = c.Old
	}
	for i, column := range c.Rel.Columns {
		if column.Key {
			s.KeyColumns, s.Key = append(s.KeyColumns, column.Name), append(s.Key, string(row[i].Text))
		}
		if row[i].Kind != wal.DatumUnchanged && c.New != nil {
			s.Columns, s.Values = append(s.Columns, column.Name), append(s.Values, row[i].Value())
		}
	}
	return s
}

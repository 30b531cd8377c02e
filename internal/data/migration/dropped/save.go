package dropped

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/ddl"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

const (
	// mostRows is the maximum number of rows saved for a table. The dropping transaction scans them again while clients wait.
	mostRows = 1_000_000
	// rowOverhead is the approximate size of a saved row without its values.
	rowOverhead = 160
	// batchBytes is how much is buffered before it is written.
	batchBytes = 8 << 20
)

// Keeper stores saved rows. A repair implements it.
type Keeper interface {
	Save(ctx context.Context, versions []gate.Saved) error
	// Room returns how many bytes one node's saved rows may take.
	Room() (int64, error)
	// AdmitUnsaved returns nil if an operator has approved a drop whose rows cannot be saved.
	AdmitUnsaved(what, why string) error
}

// Saving is the state of saving the rows that one node is about to drop.
type Saving struct {
	keeper  Keeper
	node    string
	tables  []definition
	parents parents
	// extensions are the changes that drop an extension with tables.
	extensions []ddl.Change
	// since is the oldest transaction whose writes Save may have missed.
	since string
}

// Save saves the data that the changes of the stage Drop destroy, without blocking clients. The session must have db.TextSettings
// and must not be in a transaction, and schemas.Now must be the node's schema just before that stage. A table that is too large
// causes an error until an operator approves the drop; then only its definition is saved.
func Save(ctx context.Context, conn *pgconn.PgConn, k Keeper, node string, schemas ddl.Side, changes []ddl.Change) (*Saving, error) {
	s, all := &Saving{keeper: k, node: node, parents: parentsOf(changes), extensions: withTables(changes)}, definitions(schemas, changes)
	if err := s.parents.check(ctx, conn, node, false); err != nil {
		return nil, err
	}
	if err := s.admitExtensions(ctx, conn, false); err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return s, nil
	}
	// With row_security off, a policy that would hide rows causes an error instead.
	got, err := conn.Exec(ctx, "SET row_security = off; SET lock_timeout = '5s'; SELECT pg_snapshot_xmin(pg_current_snapshot())::xid").ReadAll()
	if err != nil {
		return nil, err
	}
	s.since = string(got[2].Rows[0][0])
	unsaved, err := s.admit(ctx, conn, all)
	if err != nil {
		return nil, err
	}
	for _, d := range unsaved {
		if err := s.end(ctx, d, time.Now()); err != nil {
			return nil, err
		}
	}
	for _, d := range s.tables {
		if err := s.read(ctx, conn, d, "true"); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// admit chooses the tables whose rows are saved, and returns the others.
func (s *Saving) admit(ctx context.Context, conn *pgconn.PgConn, all []definition) (unsaved []definition, refusal error) {
	room, err := s.keeper.Room()
	if err != nil {
		return nil, err
	}
	for _, d := range all {
		got, err := db.Query(ctx, conn, fmt.Sprintf("SELECT count(*), coalesce(sum(n), 0) FROM (SELECT octet_length(ROW(%s)::text) FROM %s LIMIT %d) r(n)",
			schema.ColumnList(slices.Concat(d.Key, d.Read)), d.from(), mostRows+1))
		var rows, size int64
		if err == nil {
			err = db.Numbers(got[0], &rows, &size)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot estimate the size of %s: %w", d, err)
		}
		size += rows * rowOverhead
		if rows <= mostRows && size <= room {
			s.tables, room = append(s.tables, d), room-size
		} else if err := s.keeper.AdmitUnsaved(d.String(), "it is too large"); refusal == nil {
			unsaved, refusal = append(unsaved, d), err
		}
	}
	return unsaved, refusal
}

// Finish locks the tables, and saves the rows that were written since Save. Call it in the transaction that does the drop.
func (s *Saving) Finish(ctx context.Context, conn *pgconn.PgConn) error {
	if err := s.parents.check(ctx, conn, s.node, true); err != nil {
		return err
	}
	if err := s.admitExtensions(ctx, conn, true); err != nil {
		return err
	}
	written := "age(t.xmin) <= age(" + db.QuoteLiteral(s.since) + "::xid)"
	for _, d := range s.tables {
		got, err := conn.Exec(ctx, "SET LOCAL row_security = off; LOCK "+schema.QuoteTable(d.table)+" IN EXCLUSIVE MODE; "+
			"SELECT EXISTS (SELECT FROM "+d.from()+" WHERE "+written+")").ReadAll()
		switch {
		case err != nil || !db.IsTrue(got[2].Rows[0][0]):
		case d.Key == nil: // no key says which saved rows these replace, so save all again
			err = s.read(ctx, conn, d, "true")
		default:
			err = s.read(ctx, conn, d, written)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (d definition) from() string {
	if d.Columns == nil {
		return "ONLY " + schema.QuoteTable(d.table) + " t"
	}
	return schema.QuoteTable(d.table) + " t"
}

func (d definition) String() string {
	if d.Columns == nil {
		return "table " + d.table.String()
	}
	return "column " + d.table.String() + "." + strings.Join(d.Columns, ", ")
}

// read saves the rows that meet a condition, followed by the definition. All get the same timestamp.
func (s *Saving) read(ctx context.Context, conn *pgconn.PgConn, d definition, condition string) (err error) {
	like := gate.Saved{Table: d.table, KeyColumns: d.Key, Node: s.node, Fate: Fate, Reason: ofTable, Columns: d.Read, SavedAt: time.Now()}
	if d.Columns != nil {
		like.Reason = ofColumns
	}
	var batch []gate.Saved
	res, size := conn.ExecParams(ctx, "SELECT "+schema.ColumnList(d.Read)+" FROM "+d.from()+" WHERE "+condition, nil, nil, nil, nil), 0
	for n := 1; err == nil && res.NextRow(); n++ {
		row := like
		for i, value := range res.Values() {
			row.Values, size = append(row.Values, bytes.Clone(value)), size+len(value)
			if slices.Contains(d.Key, d.Read[i]) {
				row.Key = append(row.Key, string(value))
			}
		}
		if d.Key == nil {
			row.KeyColumns, row.Key = []string{"row"}, []string{strconv.Itoa(n)}
		}
		batch, size = append(batch, row), size+rowOverhead
		if size > batchBytes {
			err, batch, size = s.keeper.Save(ctx, batch), nil, 0
		}
	}
	if _, closed := res.Close(); err != nil || closed != nil {
		return fmt.Errorf("save %s: %w", d, errors.Join(err, closed))
	}
	return s.end(ctx, d, like.SavedAt, batch...)
}

// end saves the last rows of a scan, and the definition.
func (s *Saving) end(ctx context.Context, d definition, at time.Time, rows ...gate.Saved) error {
	text, err := json.Marshal(d)
	if err != nil {
		return err
	}
	return s.keeper.Save(ctx, append(rows, gate.Saved{
		Table: d.table, KeyColumns: []string{"of"}, Key: []string{d.String()}, Node: s.node, Fate: Fate, Reason: ofDefinition,
		Columns: []string{ofDefinition}, Values: [][]byte{text}, SavedAt: at,
	}))
}

// IsDefinition reports whether a saved row holds the definition of what was dropped. Such a row is not meant to be shown to
// people.
func IsDefinition(s gate.Saved) bool { return s.Fate == Fate && s.Reason == ofDefinition }

package schemachange

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/internal/data/server/history"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// inFlight is how long before a schema change a transaction may have committed whose apply waited for the change's lock.
const inFlight = time.Second

// write is a value that a node has stored in a marked column.
type write struct {
	version
	// after is set if the node had changed the column by then. copied is set for a repair.
	after, copied, inserted bool
	// verbatim is set if it is this value that replication puts into the column on another node. A swap of names
	// prevents that, and so may a merge with the whole old row.
	verbatim bool
}

// eachChange calls do with the changes in a node's retained WAL.
func (r *Run) eachChange(ctx context.Context, c *columnCopy, do func(*wal.Catalog, *wal.Change) error) error {
	log, err := history.Open(r.Engine, r.Servers[c.node], c.node)(ctx, 0)
	if err != nil {
		return err
	}
	defer func() { _ = log.Stream.Close(context.WithoutCancel(ctx)) }() // all was read, or there is another error
	tables := wal.NewCatalog(log.Stream, c.to)
	for change, err := range wal.NewReader(log.Stream).Changes(ctx) {
		if err == nil {
			err = do(tables, change)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// withoutHistory turns the error about a node that retains no WAL into a warning.
func (r *Run) withoutHistory(c *columnCopy, err error) error {
	if !errors.Is(err, history.ErrNoSlot) && !errors.Is(err, history.ErrNoPublication) {
		return err
	}
	r.nodes.Log.Warn("only the last write of each row is checked for a value that the migration did not convert",
		"node", c.node, "table", c.table.Name, "column", c.Name, "error", err)
	return nil
}

// locateChange sets c.commit if the retained WAL has the schema change. Unrecorded DDL alone leaves nothing to decode.
func (r *Run) locateChange(ctx context.Context, c *columnCopy) error {
	if c.commit != 0 {
		return nil
	}
	return r.eachChange(ctx, c, func(_ *wal.Catalog, change *wal.Change) error {
		if change.Tx.XID == c.mark.XID {
			c.commit = change.Tx.CommitLSN
		}
		return nil
	})
}

// eachWrite calls do with the column's values in a node's retained WAL, in the order of their commits.
func (r *Run) eachWrite(ctx context.Context, c *columnCopy, do func(write)) error {
	n, err := r.nodes.Observed(c.node)
	if err != nil {
		return err
	}
	authors := n.Authors()
	var relations wal.PerRelation[walColumn]
	return r.eachChange(ctx, c, func(tables *wal.Catalog, change *wal.Change) (err error) {
		if change.New == nil {
			return nil
		}
		rel, known := relations.Of(change.Rel)
		if !known {
			*rel, err = c.bind(ctx, tables, change.Rel)
		}
		w, ok := rel.read(change)
		if !ok {
			return err
		}
		w.by = keyset.Stamp{At: change.Tx.Time, Author: c.node}
		if change.Tx.Origin != "" {
			w.by.Author = db.Author(authors, change.Tx.Origin)
		}
		w.after = change.Tx.CommitLSN > c.commit
		if c.commit == 0 {
			later := int32(change.Tx.XID-c.mark.XID) > 0 //nolint:gosec // xids wrap around
			waited := rel.reshaped && w.by.At > c.at-inFlight.Microseconds()
			w.after = later || waited
		}
		do(w)
		return nil
	})
}

// walColumn locates the column and the key in a relation from the WAL. binding is nil if the relation lacks them.
type walColumn struct {
	binding *wal.Binding
	column  int
	order   []int
	// reshaped is set if the column already has its current name and type.
	reshaped, verbatim bool
}

// partTypeSQL selects the type of column $2 of table $1, if $3 is that table or one of its partitions.
const partTypeSQL = `SELECT atttypid FROM pg_attribute
	WHERE attrelid = $1::regclass AND attname = $2 AND $3::oid IN ` + partsSQL

func (c *columnCopy) bind(ctx context.Context, tables *wal.Catalog, rel *wal.Relation) (walColumn, error) {
	typ, err := db.Query(ctx, c.to, partTypeSQL, []byte(c.table.SQL()), []byte(c.Name), fmt.Append(nil, rel.ID))
	if err != nil || len(typ) == 0 {
		return walColumn{}, err
	}
	now, b, err := tables.Bind(ctx, rel)
	if err != nil || b == nil {
		return walColumn{}, err
	}
	order := keyset.Permutation(schema.KeyNames(c.table.Keys[0].Columns), schema.KeyNames(b.Key))
	column, namesake := slices.Index(now.Rel.Names(), c.Name), slices.Index(rel.Names(), c.Name)
	if column < 0 || order == nil {
		return walColumn{}, nil
	}
	swapped := namesake >= 0 && namesake != column
	return walColumn{
		binding: b, column: column, order: order,
		reshaped: namesake == column && fmt.Sprint(rel.Columns[column].Type) == string(typ[0][0]),
		verbatim: !swapped && rel.Identity != wal.IdentityFull,
	}, nil
}

func (l walColumn) read(c *wal.Change) (write, bool) {
	if l.binding == nil || c.New[l.column].Kind == wal.DatumUnchanged {
		return write{}, false
	}
	key, ok := l.binding.KeyOf(c.New)
	if !ok {
		return write{}, false
	}
	return write{
		version:  version{key: permuted(key, l.order), value: c.New[l.column].Value()},
		copied:   strings.HasPrefix(c.Tx.Origin, db.RepairPrefix),
		inserted: c.Kind == wal.MsgInsert,
		verbatim: l.verbatim,
	}, true
}

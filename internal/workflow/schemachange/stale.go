package schemachange

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/internal/data/server/history"
	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
	"healer/postgres"
)

// inFlight is how long before the schema change the commit timestamp of a transaction may lie that was waiting for the change's
// lock.
const inFlight = time.Second

// tracing builds the traces of one column from its source.
type tracing struct {
	*columnCopies
	traces
	// at is when the column changed on the source.
	at int64
	// onTargets has the traces of each target's own WAL.
	onTargets map[string]traces
}

// write is a row version found in the source's WAL.
type write struct {
	version
	xid uint32
	// copied is set if a repair wrote it. reshaped is set if the column already had its current name and type: the migration's
	// transaction may write rows both before and after the change.
	copied, reshaped, inserted bool
}

// note adds a write to its row's trace, if it came after the schema change.
func (t *tracing) note(w write) {
	own := w.by.Author == t.source.node && !w.copied
	later := int32(w.xid-t.since) > 0 //nolint:gosec // xids wrap around
	switch {
	case w.by.Author == db.Deployment:
	case own && (w.by.At > t.at || w.by.At == t.at && w.reshaped), !own && (later || w.reshaped && w.by.At > t.at-inFlight.Microseconds()):
		first, as := t.traces[w.key.ID()] == nil, t.roleOf(w)
		row := t.of(w.key)
		row.insertedAfter = row.insertedAfter || first && w.inserted && (as == isSource || as == hasFollowed || as == hasCast)
		row.inherit(t.onTargets[w.by.Author][w.key.ID()], label(w.value))
		row.note(w.by.Author, as, label(w.value))
	}
}

// roleOf classifies a write using the marks, the servers' records of unfinished schema changes. A node keeps a mark for each
// other node until both have applied the change, so the plan for the last node sees the marks of all.
func (t *tracing) roleOf(w write) role {
	node := w.by.Author
	has := func(c *columnCopy) bool { return c.node == node || c.mark.Author == node }
	switch f := t.followed(node); {
	case w.copied:
		return isCopied
	case node == t.source.node:
		return isSource
	case f != nil && w.by.At < f.at:
		return hasOldShape
	case f != nil && f.unchecked[w.key.ID()]:
		return hasCast
	case slices.ContainsFunc(t.marked, has), slices.ContainsFunc(t.others, has):
		return hasFollowed
	}
	return isAbsent
}

// trace reads the writes since the change from the source's WAL, and then from the table for any that the WAL did not cover.
func (r *Run) trace(ctx context.Context, c *columnCopies) (_ *tracing, err error) {
	t, source := &tracing{columnCopies: c, traces: traces{}, onTargets: r.traceTargets(ctx, c)}, c.source
	t.at, err = commitTime(ctx, source.to, c.since)
	if err != nil {
		return nil, postgres.Wrap(source.node, err)
	}
	if standIn := c.followed(source.node); standIn != nil && standIn.mark.XID == c.since {
		t.at = standIn.at
	}
	if err := r.traceHistory(ctx, t); ctx.Err() != nil {
		return nil, ctx.Err()
	} else if err != nil {
		r.nodes.Log.Warn("cannot read the recent WAL: only the last write of each row is checked for a value that the migration did not convert", "table", source.table.Name, "column", source.Name, "error", err)
		clear(t.traces)
	}
	return t, r.eachVersion(ctx, source, c.since, func(all []*version) {
		for _, v := range all {
			if row := t.of(v.key); row.last != label(v.value) {
				row.inherit(t.onTargets[v.by.Author][v.key.ID()], label(v.value))
				row.note(v.by.Author, t.roleOf(write{version: *v}), label(v.value))
			}
		}
	})
}

// traceTargets finds the stale values that each target has received. Its clients may write one again, and that write can reach the
// source before the original does, or in its place.
func (r *Run) traceTargets(ctx context.Context, c *columnCopies) map[string]traces {
	all := map[string]traces{}
	for _, f := range c.targets {
		if f.mark.Meaning.Evidence == "" {
			continue
		}
		view := *c
		view.source, view.since = f, f.mark.XID
		t := &tracing{columnCopies: &view, traces: traces{}, at: f.at}
		if err := r.traceHistory(ctx, t); err != nil {
			r.nodes.Log.Warn("cannot tell whether the node has replicated values that a migration did not convert", "node", f.node, "table", f.table.Name, "column", f.Name, "error", err)
			continue
		}
		maps.DeleteFunc(t.traces, func(_ string, row *trace) bool { return len(row.stale) == 0 && row.awaits == "" })
		all[f.node] = t.traces
	}
	return all
}

// walColumn locates the column and the key in a relation from the WAL. binding is nil if the relation does not have them.
type walColumn struct {
	binding *wal.Binding
	column  int
	order   []int
}

func (r *Run) traceHistory(ctx context.Context, t *tracing) error {
	source := t.source
	n, err := r.nodes.Observed(source.node)
	if err != nil {
		return err
	}
	conn, err := r.open(ctx, source.node, db.TextSettings())
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	parts, err := db.Query(ctx, conn, "SELECT relid::oid, atttypid FROM "+partsSQL+" p, pg_attribute WHERE attrelid = $1::regclass AND attname = $2",
		[]byte(source.table.SQL()), []byte(source.Name))
	if err != nil {
		return err
	}
	log, err := history.Open(r.Engine, r.Servers[source.node], source.node)(ctx, 0)
	if err != nil {
		return err
	}
	defer func() { _ = log.Stream.Close(context.WithoutCancel(ctx)) }() // everything was read, or there is another error
	tables, authors := wal.NewCatalog(log.Stream, conn), n.Authors()
	var relations wal.PerRelation[walColumn]
	for c, err := range wal.NewReader(log.Stream).Changes(ctx) {
		if err != nil {
			return err
		}
		if c.New == nil {
			continue
		}
		rel, known := relations.Of(c.Rel)
		if !known && slices.ContainsFunc(parts, func(id [][]byte) bool { return string(id[0]) == fmt.Sprint(c.Rel.ID) }) {
			*rel, err = source.bind(ctx, tables, c.Rel)
			if err != nil {
				return err
			}
		}
		by := keyset.Stamp{At: c.Tx.Time, Author: source.node}
		if c.Tx.Origin != "" {
			by.Author = db.Author(authors, c.Tx.Origin)
		}
		if key, value, ok := rel.read(c.New); ok {
			as := c.Rel.Columns[rel.column]
			t.note(write{
				version: version{key: key, value: value, by: by}, xid: c.Tx.XID, inserted: c.Kind == wal.MsgInsert,
				copied: strings.HasPrefix(c.Tx.Origin, db.RepairPrefix), reshaped: as.Name == source.Name && fmt.Sprint(as.Type) == string(parts[0][1]),
			})
		}
	}
	return nil
}

func (c *columnCopy) bind(ctx context.Context, tables *wal.Catalog, rel *wal.Relation) (walColumn, error) {
	now, b, err := tables.Bind(ctx, rel)
	if err != nil || b == nil {
		return walColumn{}, err
	}
	want, have := schema.KeyNames(c.table.Keys[0].Columns), schema.KeyNames(b.Key)
	column := slices.Index(now.Rel.Names(), c.Name)
	if column < 0 || !slices.Equal(slices.Sorted(slices.Values(want)), slices.Sorted(slices.Values(have))) {
		return walColumn{}, nil
	}
	return walColumn{b, column, keyset.Permutation(want, have)}, nil
}

func (l walColumn) read(row wal.Tuple) (key keyset.Key, value []byte, ok bool) {
	if l.binding == nil || row[l.column].Kind == wal.DatumUnchanged {
		return nil, nil, false
	}
	found, ok := l.binding.KeyOf(row)
	if !ok {
		return nil, nil, false
	}
	if row[l.column].Kind == wal.DatumText {
		value = append([]byte{}, row[l.column].Text...)
	}
	return permuted(found, l.order), value, true
}

package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/internal/data/db"
	"healer/internal/data/history"
	"healer/internal/data/keyset"
	"healer/internal/data/schema"
	"healer/internal/data/wal"
	"healer/postgres"
)

// A value is stale if a node has written it in the old shape, and it has reached a column with the new meaning. It stays so
// wherever it is, and whoever writes the row again without changing it.

// trace is what has happened to one row's value on the source since the change. Values are labels.
type trace struct {
	key keyset.Key
	// stale has the values of the old meaning, of which writer has sent the last. fresh has those of the new one.
	stale, fresh map[string]bool
	writer       string
	// entangled is set if the row was written in the old shape after a fresh value, which followers may then have converted once
	// more. suspect has the values that they have had afterwards, and the stale ones without a right one.
	entangled bool
	suspect   map[string]bool
	// right has what the wrong values are to become, as far as that is known.
	right map[string][]byte
	// writers have all written the row, and last is the latest value.
	writers map[string]bool
	last    string
}

// role is that of a node at the time of a write.
type role int

const (
	// isSettled: it is the source, or has all its values.
	isSettled role = iota
	hasOldShape
	hasFollowed
)

// traces has those of a column, by key.
type traces map[string]*trace

// note adds a write, in the order in which the source has stored them.
func (all traces) note(key keyset.Key, node string, as role, value string) {
	t := all[key.ID()]
	if t == nil {
		t = &trace{
			key: key, stale: map[string]bool{}, fresh: map[string]bool{}, suspect: map[string]bool{}, right: map[string][]byte{}, writers: map[string]bool{},
		}
		all[key.ID()] = t
	}
	switch {
	case as == hasOldShape:
		if t.entangled = len(t.fresh) > 0; !t.fresh[value] { // else it has only sent back what it had got
			t.stale[value], t.writer = true, node
		}
	case t.stale[value] && !t.fresh[t.last], t.fresh[value], t.suspect[value]: // it is passed on
	case t.entangled && as == hasFollowed:
		t.suspect[value] = true
	default:
		delete(t.stale, value)
		t.fresh[value] = true
	}
	t.writers[node], t.last = true, value
}

func (all traces) where(such func(*trace) bool) []*trace {
	return slices.DeleteFunc(slices.Collect(maps.Values(all)), func(t *trace) bool { return !such(t) })
}

// inFlight is how long before the change a transaction may have been committed that was waiting for its lock.
const inFlight = time.Second

// tracing reads the traces of a column on its source.
type tracing struct {
	*columnCopies
	traces
	// at is the time of the change there.
	at int64
	// before has the values that rows had until then. kept is set if the source has written one of them again.
	before map[string]string
	kept   bool
}

// note adds a write by its stamp. retyped is set if the column had its present type: the migration itself may write before and after.
func (t *tracing) note(key keyset.Key, by keyset.Stamp, xid uint32, value []byte, retyped bool) {
	own := by.Author == t.source.node
	later := int32(xid-t.since) > 0 //nolint:gosec // xids wrap around
	switch {
	case by.Author == db.Deployment:
	case own && (by.At > t.at || by.At == t.at && retyped), !own && (later || by.At > t.at-inFlight.Microseconds()):
		t.kept = t.kept || own && telling(value) && t.traces[key.ID()] == nil && t.before[key.ID()] == label(value)
		t.traces.note(key, by.Author, t.roleOf(by), label(value))
	case t.before != nil:
		t.before[key.ID()] = label(value)
	}
}

func (t *tracing) roleOf(by keyset.Stamp) role {
	switch at := slices.IndexFunc(t.followers, func(c *columnCopy) bool { return c.node == by.Author }); {
	case at >= 0 && by.At < t.followers[at].at:
		return hasOldShape
	case at >= 0 && t.followers[at].first:
		return hasFollowed
	}
	return isSettled
}

// trace reads the source's history, and the rows that it does not have.
func (r *Run) trace(ctx context.Context, c *columnCopies) (_ *tracing, err error) {
	t, source := &tracing{columnCopies: c, traces: traces{}}, c.source
	if t.at, err = commitTime(ctx, source.to, c.since); err != nil {
		return nil, postgres.Wrap(source.node, err)
	}
	if slices.ContainsFunc(c.followers, func(f *columnCopy) bool { return f.mark.Meaning.Evidence == unwitnessed }) {
		t.before = map[string]string{}
	}
	if err := r.traceHistory(ctx, t); ctx.Err() != nil {
		return nil, ctx.Err()
	} else if err != nil {
		r.nodes.Log.Warn("only the last write of each row shows whether it has a value of the old shape", "table", source.table.Name, "column", source.Name, "error", err)
		clear(t.traces)
	}
	return t, r.eachVersion(ctx, source, c.since, "NOT "+storedBy(c.since), func(all []*version) error {
		for _, v := range all {
			if row := t.traces[v.key.ID()]; row == nil || row.last != label(v.value) {
				t.traces.note(v.key, v.by.Author, t.roleOf(v.by), label(v.value))
			}
		}
		return nil
	})
}

// logged is where a relation of the history has the column and its key; binding is nil if it has not.
type logged struct {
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
	defer func() { _ = log.Stream.Close(context.WithoutCancel(ctx)) }() // all is read, or there is another error
	tables, authors := wal.NewCatalog(log.Stream, conn), n.Authors()
	var relations wal.PerRelation[logged]
	for c, err := range wal.NewReader(log.Stream).Changes(ctx) {
		if err != nil {
			return err
		}
		if c.New == nil {
			continue
		}
		rel, known := relations.Of(c.Rel)
		if !known && slices.ContainsFunc(parts, func(id [][]byte) bool { return string(id[0]) == fmt.Sprint(c.Rel.ID) }) {
			if *rel, err = source.bind(ctx, tables, c.Rel); err != nil {
				return err
			}
		}
		by := keyset.Stamp{At: c.Tx.Time, Author: source.node}
		if c.Tx.Origin != "" {
			by.Author = db.Author(authors, c.Tx.Origin)
		}
		if key, value, ok := rel.read(c.New); ok {
			t.note(key, by, c.Tx.XID, value, fmt.Sprint(c.Rel.Columns[rel.column].Type) == string(parts[0][1]))
		}
	}
	return nil
}

func (c *columnCopy) bind(ctx context.Context, tables *wal.Catalog, rel *wal.Relation) (logged, error) {
	now, b, err := tables.Bind(ctx, rel)
	if err != nil || b == nil {
		return logged{}, err
	}
	want, have := schema.KeyNames(c.table.Keys[0].Columns), schema.KeyNames(b.Key)
	column := slices.Index(now.Rel.Names(), c.Name)
	if column < 0 || !slices.Equal(slices.Sorted(slices.Values(want)), slices.Sorted(slices.Values(have))) {
		return logged{}, nil
	}
	return logged{b, column, keyset.Permutation(want, have)}, nil
}

func (l logged) read(row wal.Tuple) (key keyset.Key, value []byte, ok bool) {
	if l.binding == nil || row[l.column].Kind == wal.DatumUnchanged {
		return nil, nil, false
	}
	found, ok := l.binding.KeyOf(row)
	if !ok {
		return nil, nil, false
	}
	for _, i := range l.order {
		key = append(key, found[i])
	}
	if row[l.column].Kind == wal.DatumText {
		value = append([]byte{}, row[l.column].Text...)
	}
	return key, value, true
}

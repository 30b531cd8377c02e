package evidence

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
)

// reader adds one range of WAL to a History.
type reader struct {
	*History
	node    Node
	catalog *wal.Catalog
	// tx holds the commit time and origin of the current transaction.
	tx change
	// unsent is set if the transaction has a replication origin that belongs to no subscription, and repair if that is one of
	// Healer's repair origins. follows is set if that repair made no decision about individual columns; see db.RepairFollows.
	unsent, repair, follows bool
	tail                    *collector
}

// keyed is a relation in the WAL whose rows have a key.
type keyed struct {
	*wal.Binding
	hash   keyHash
	deltas []int
}

// readOn reads the WAL from where the last read ended up to the present.
func (h *History) readOn(ctx context.Context, n Node, tail *collector) (err error) {
	// Use a new session: identifying columns may need a commit and a slot, and the caller's session may be replaying a gap.
	n.Conn, err = h.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = n.Conn.Close(context.WithoutCancel(ctx)) }() // the socket is closed whatever the error
	if err := db.Configure(ctx, n.Conn, append(db.TextSettings(), db.Set("jit", "off"))); err != nil {
		return err
	}
	log, err := h.open(ctx, h.until)
	if err != nil {
		return err
	}
	defer func() { _ = log.Stream.Close(context.WithoutCancel(ctx)) }() // everything was read, or there is another error
	if h.until == 0 || log.From != h.until {
		h.since, h.tables, h.rows, h.orders, h.bytes, h.latest = log.Since, map[uint32]*tableHistory{}, 0, 0, 0, 0
		h.begins, h.entries = log.Begins, 0
	}
	h.until = 0 // after an error, start over: a change read twice would seem to follow later ones
	if err := h.watchColumns(ctx, n.Conn); err != nil {
		return err
	}
	r := &reader{History: h, node: n, tail: tail, catalog: wal.NewCatalog(log.Stream, n.Conn)}
	for c, err := range wal.NewReader(log.Stream).Changes(ctx) {
		if err == nil {
			err = r.take(ctx, c)
		}
		if err != nil {
			return err
		}
	}
	h.until = log.Until
	return nil
}

func (r *reader) take(ctx context.Context, m *wal.Change) error {
	switch m.Kind {
	case wal.MsgBegin:
		return r.begin(ctx, m.Tx)
	case wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete:
		if m.Tx.Origin == db.RepairPrefix+db.Deployment {
			return nil
		}
		t := r.described(m.Rel)
		if err := r.identify(ctx, t); err != nil {
			return err
		}
		r.row(t, m)
	case wal.MsgTruncate:
		return r.truncate(ctx, m.Truncated)
	}
	return nil
}

// begin records the commit time and origin of a transaction.
func (r *reader) begin(ctx context.Context, tx wal.Transaction) error {
	r.tx, r.unsent = change{at: tx.Time, author: r.author(r.node.Name)}, false
	if tx.Origin != "" {
		r.tx.author, r.unsent = r.author(db.Author(r.node.Authors, tx.Origin)), r.node.Authors[tx.Origin] == ""
	}
	r.repair = strings.HasPrefix(tx.Origin, db.RepairPrefix)
	r.follows = r.repair && tx.OriginLSN == db.RepairFollows
	if tx.Time == 0 {
		if err := r.lookUpTime(ctx, tx.XID); err != nil {
			return err
		}
	}
	r.latest = max(r.latest, r.tx.at)
	return nil
}

// described returns the history of a relation. The server sends a new Relation message after each TRUNCATE or ANALYZE, usually
// with the same columns.
func (r *reader) described(rel *wal.Relation) *tableHistory {
	t := r.table(rel.ID)
	if t.logged != rel {
		t.logged, t.identified = rel, t.identified && slices.Equal(t.logged.Columns, rel.Columns)
	}
	return t
}

func (r *reader) truncate(ctx context.Context, tables []*wal.Relation) error {
	by := &change{at: r.tx.at, author: r.tx.author, deleted: true}
	if r.authors[by.author] == "" {
		by = nil // a table truncated on one node alone is about to be refilled; the others must keep their rows
	}
	for _, rel := range tables {
		t := r.described(rel)
		r.removal(t)
		if r.tail != nil {
			if err := r.identify(ctx, t); err != nil {
				return err
			}
		}
		r.restart(t, by)
		r.collect(t, nil, &wal.Change{})
	}
	return nil
}

// removal records the time of a change other than an INSERT. A repair carries the time of an earlier write, so its real time
// is unknown.
func (r *reader) removal(t *tableHistory) {
	t.removed = max(t.removed, r.tx.at)
	if r.unsent || r.tx.at == 0 {
		t.removed = math.MaxInt64 - 1
	}
}

// lookUpTime finds the commit time of a transaction whose session set a replication origin but no origin timestamp. The
// decoded WAL then has no time, and the server's own commit timestamp is used. The time stays 0 if that is no longer
// available.
func (r *reader) lookUpTime(ctx context.Context, xid uint32) error {
	got, err := db.Query(ctx, r.node.Conn, "SELECT "+db.StampOf("t")+" FROM (SELECT $1::xid AS xmin) t", fmt.Append(nil, xid))
	if err == nil {
		r.tx.at = max(db.ParseStamp(string(got[0][0]), nil).At, 0)
	}
	return err
}

func (r *reader) author(name string) int16 {
	i := slices.Index(r.authors, name)
	if i < 0 {
		i, r.authors = len(r.authors), append(r.authors, name)
	}
	return int16(i) //nolint:gosec // the nodes of a mesh
}

// row records an INSERT, UPDATE or DELETE. An UPDATE that changes the key also counts as a deletion of the old key.
func (r *reader) row(t *tableHistory, m *wal.Change) {
	var old, key keyset.Key
	b := t.binding
	if m.Kind != wal.MsgInsert {
		r.removal(t)
	}
	if b != nil {
		old, _ = b.KeyOf(m.Old)
		key, _ = b.KeyOf(m.New)
	}
	if m.Kind == wal.MsgDelete && old == nil || m.Kind != wal.MsgDelete && key == nil {
		r.restart(t, nil) // it may be any row
		r.collect(t, nil, &wal.Change{})
		return
	}
	r.recordSums(t, m, old, key)
	if _, corrects := db.Corrected(m.Tx.OriginLSN); r.repair && corrects { // the row keeps its last write
		return
	}
	c := r.tx
	c.deleted = old != nil && (key == nil || b.hash.of(old) != b.hash.of(key))
	if c.deleted {
		before := t.last[b.hash.of(old)]
		c.born, c.bornBy, c.reborn = before.born, before.bornBy, before.reborn
		r.record(t, b.hash.of(old), c)
		r.recordColumns(t, b.hash.of(old), nil, nil)
		r.collect(t, old, &wal.Change{})
	}
	if key == nil {
		return
	}
	id := b.hash.of(key)
	c.deleted, c.moved, c.inserted = false, c.deleted, m.Kind == wal.MsgInsert
	if c.moved || m.OldKind != wal.WholeOldRow {
		r.recordColumns(t, id, nil, m.New)
	} else {
		r.recordColumns(t, id, m.Old, m.New)
	}
	c.partial = slices.ContainsFunc(m.New, func(d wal.Datum) bool { return d.Kind == wal.DatumUnchanged })
	before, used := t.last[id]
	c.born, c.bornBy, c.reborn = c.at, c.author, used || t.truncated != nil
	if !c.inserted && !c.moved {
		c.born, c.bornBy, c.moved, c.reborn = before.born, before.bornBy, before.moved, before.reborn
	} else if before.born == c.at { // the same row is put back
		c.reborn = before.reborn
	}
	r.record(t, id, c)
	r.collect(t, key, m)
}

// identify finds the table's key among the columns of its Relation message.
func (r *reader) identify(ctx context.Context, t *tableHistory) error {
	if t.identified {
		return nil
	}
	now, b, err := r.catalog.Bind(ctx, t.logged)
	if err != nil {
		return err
	}
	t.name, t.identified, t.binding = now.Rel.Table, true, nil
	if b == nil || b.Key == nil {
		return nil
	}
	t.binding = &keyed{Binding: b, hash: newKeyHash(r.seed, b.Key), deltas: deltasOf(b)}
	if t.key != nil && !slices.Equal(t.key, t.binding.hash.names) {
		r.restart(t, nil)
	}
	t.key = t.binding.hash.names
	return nil
}

package evidence

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"healer/rescue/internal/db"
	"healer/rescue/internal/wal"
)

// reader adds one stretch of a log to a History.
type reader struct {
	*History
	node    Node
	catalog *wal.Catalog
	rels    map[uint32]*wal.Relation
	bound   map[uint32]*keyed
	// tx has the time and the author of the transaction that is being read.
	tx change
}

// keyed is a relation of the log whose rows have a key.
type keyed struct {
	*wal.Binding
	hash keyHash
}

// readOn reads the log up to the present.
func (h *History) readOn(ctx context.Context, n Node) (err error) {
	// To identify columns may take a commit and a slot, and the caller's session may be applying a gap.
	if n.Conn, err = h.connect(ctx); err != nil {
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
	defer func() { _ = log.Stream.Close(context.WithoutCancel(ctx)) }() // all is read, or there is another error
	if h.until == 0 || log.From != h.until {
		h.since, h.tables, h.rows = log.Since, map[uint32]*tableHistory{}, 0
	}
	h.until = log.Until
	r := &reader{History: h, node: n, catalog: wal.NewCatalog(log.Stream, n.Conn), rels: map[uint32]*wal.Relation{}, bound: map[uint32]*keyed{}}
	for {
		m, err := log.Stream.Next(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = r.take(ctx, m)
		}
		if err != nil {
			return err
		}
	}
}

func (r *reader) take(ctx context.Context, m wal.Message) error {
	switch m.Kind {
	case wal.MsgBegin:
		if r.tx = (change{at: m.Time, author: r.author(r.node.Name)}); m.Time == 0 {
			return r.lookUpTime(ctx, m.XID)
		}
	case wal.MsgOrigin:
		if m.Origin != "" {
			r.tx.author = r.author(db.Author(r.node.Authors, m.Origin))
		}
	case wal.MsgRelation:
		r.rels[m.Rel.ID] = m.Rel
		delete(r.bound, m.Rel.ID)
	case wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete:
		b, err := r.bind(ctx, m.RelID)
		if b != nil {
			r.row(r.table(m.RelID), b, m)
		}
		return err
	case wal.MsgTruncate:
		by := &change{at: r.tx.at, author: r.tx.author, deleted: true}
		if r.authors[by.author] == "" {
			by = nil // whoever empties a table on one node alone means to fill it again, not to empty all
		}
		for _, id := range m.RelIDs {
			r.restart(r.table(id), by)
		}
	case wal.MsgCommit, wal.MsgType, wal.MsgMessage:
	}
	return nil
}

// lookUpTime dates a transaction of a session that has set up an origin, but no time: the log has none then,
// and the commit timestamp is the server's own. It stays 0 if that is gone.
func (r *reader) lookUpTime(ctx context.Context, xid uint32) error {
	got, err := db.Query(ctx, r.node.Conn, "SELECT "+db.StampOf("t")+" FROM (SELECT $1::xid AS xmin) t", fmt.Append(nil, xid))
	if err == nil {
		r.tx.at = max(db.ParseStamp(string(got[0][0]), nil).At, 0)
	}
	return err
}

func (r *reader) author(name string) int32 {
	i := slices.Index(r.authors, name)
	if i < 0 {
		i, r.authors = len(r.authors), append(r.authors, name)
	}
	return int32(i) //nolint:gosec // the nodes of a mesh
}

// row records a change: the old key is gone, unless it is the new one too.
func (r *reader) row(t *tableHistory, b *keyed, m wal.Message) {
	old, was := b.KeyOf(m.Old)
	key, is := b.KeyOf(m.New)
	if m.Kind == wal.MsgDelete && !was || m.Kind != wal.MsgDelete && !is {
		r.restart(t, nil) // it may be any row
		return
	}
	c := r.tx
	if c.deleted = true; was {
		r.note(t, b.hash.of(old), c)
	}
	if c.deleted = false; is {
		c.inserted = m.Kind == wal.MsgInsert
		c.partial = slices.ContainsFunc(m.New, func(d wal.Datum) bool { return d.Kind == wal.DatumUnchanged })
		r.note(t, b.hash.of(key), c)
	}
}

// bind returns the key of a relation; nil if it has none that the table still has.
func (r *reader) bind(ctx context.Context, id uint32) (*keyed, error) {
	b, known := r.bound[id]
	if !known {
		var err error
		if b, err = r.identify(ctx, id); err != nil {
			return nil, err
		}
		r.bound[id] = b
	}
	switch t := r.table(id); {
	case b == nil && (!t.gaps || len(t.last) > 0):
		r.restart(t, nil)
	case b != nil && !known:
		if t.key != nil && !slices.Equal(t.key, b.hash.names) {
			r.restart(t, nil)
		}
		t.key = b.hash.names
	}
	return b, nil
}

func (r *reader) identify(ctx context.Context, id uint32) (b *keyed, err error) {
	if r.rels[id] == nil {
		return nil, fmt.Errorf("a change of relation %d, which was not described", id)
	}
	now, err := r.catalog.Present(ctx, r.rels[id])
	if err != nil || now.Dropped || now.Unclear != nil {
		return nil, err
	}
	tab, err := db.ReadTable(ctx, r.node.Conn, now.Rel.Table)
	if binding := (&wal.Binding{Rel: now.Rel, Tab: tab}); tab != nil && binding.ChooseKey() {
		b = &keyed{Binding: binding, hash: newKeyHash(r.seed, binding.Key)}
	}
	return b, err
}

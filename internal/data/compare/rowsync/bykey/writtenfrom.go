package bykey

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/topology"
)

// boundFor is how long a table's key is cached while its Relation messages stay the same. Every fetch sends the Relation
// messages of all tables again.
const boundFor = 5 * time.Minute

// writtenFrom is a table of the stream; its binding is nil if no key identifies its rows.
type writtenFrom struct {
	logged  *wal.Relation
	bound   time.Time
	name    topology.TableName
	b       *wal.Binding
	columns []string
	// forgotten is the commit LSN of a transaction during which the Pending dropped the table's rows. That transaction has
	// already committed, so the comparison of the whole table covers its remaining changes too.
	forgotten topology.LSN
	// note, if set, reports a problem with the table to the Pending. It is called at the node's next own write to the table.
	note func()
}

func (w *Writes) take(ctx context.Context, c *wal.Change) error {
	origin := c.Tx.Origin
	applied := w.foreign != nil && origin != ""
	own := !applied || !w.foreign(origin) && !strings.HasPrefix(origin, db.RepairPrefix)
	switch {
	case c.Kind == wal.MsgCommit:
		w.pass(c.Tx.EndLSN) // transactions come in the order of their commits
	case c.Kind == wal.MsgBegin, !own && (w.seen == nil || c.Kind == wal.MsgTruncate):
	case c.Kind == wal.MsgTruncate:
		for _, rel := range c.Truncated { // the WAL does not list the removed rows
			from, err := w.bind(ctx, rel, own)
			if err != nil {
				return err
			}
			w.Unknown(from.name, "it was truncated")
		}
	default:
		from, err := w.bind(ctx, c.Rel, own)
		if err != nil || from.b == nil {
			return err
		}
		w.eachKey(from.b, c, func(key []byte, kind wal.MsgKind) {
			how := Wrote{Updated: c.Kind == wal.MsgUpdate, Unsent: applied, kept: kind != wal.MsgDelete}
			if own && from.forgotten != c.Tx.CommitLSN && !w.note(from.name, from.columns, string(key), how) {
				from.forgotten = c.Tx.CommitLSN
			}
			if w.seen != nil {
				w.seen(Logged{Table: from.name, KeyColumns: from.columns, Key: key, Kind: kind, Tx: c.Tx})
			}
		})
	}
	return nil
}

// eachKey yields the key of a changed row, or both the old and the new key if the key has changed.
func (w *Writes) eachKey(b *wal.Binding, c *wal.Change, yield func(key []byte, kind wal.MsgKind)) {
	old, hadKey := b.AppendKey(w.key[:0], c.Old)
	both, hasKey := b.AppendKey(old, c.New)
	w.key = both
	key, kind := both[len(old):], c.Kind
	if hadKey && (!hasKey || !bytes.Equal(old, key)) {
		yield(old, wal.MsgDelete)
		kind = wal.MsgInsert
	}
	if hasKey {
		yield(key, kind)
	}
}

// bind finds the table of a relation, and its key.
func (w *Writes) bind(ctx context.Context, rel *wal.Relation, own bool) (from *writtenFrom, err error) {
	from = w.tables[rel.ID]
	if from == nil || from.logged != rel && (wal.Streams(w.stream) || !from.stillIs(rel)) {
		from, err = w.identify(ctx, rel)
		if err != nil {
			return nil, err
		}
		w.tables[rel.ID] = from
	}
	from.logged = rel
	if own && from.note != nil {
		from.note()
		from.note = nil
	}
	return from, nil
}

// stillIs reports whether the cached lookup of the table is still valid for a new Relation message.
func (f *writtenFrom) stillIs(rel *wal.Relation) bool {
	was := f.logged
	same := was.Table == rel.Table && was.Identity == rel.Identity && slices.Equal(was.Columns, rel.Columns)
	return same && f.b != nil && f.name == rel.Table && time.Since(f.bound) < boundFor
}

func (w *Writes) identify(ctx context.Context, rel *wal.Relation) (*writtenFrom, error) {
	now, b, err := w.catalog.Bind(ctx, rel)
	if err != nil {
		return nil, err
	}
	from := &writtenFrom{bound: time.Now(), name: now.Rel.Table}
	if b != nil && b.Key != nil {
		from.b, from.columns = b, b.KeyColumns()
	}
	from.note = func() {
		if now.Unclear != nil {
			w.Unknown(from.name, "its columns were altered")
		}
		if b == nil {
			return
		}
		if b.Key == nil && len(b.Tab.Keys) > 0 { // the change is older than the key
			w.Unknown(from.name, "its key was altered")
		}
		w.hasKey(from.name, len(b.Tab.Keys) > 0)
	}
	return from, nil
}

package duplicate

import (
	"context"
	"slices"
	"time"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

const (
	// overtakenLimit is how long a backlog waits for other links in all. After that its duplicates count as conflicts.
	overtakenLimit = 20 * time.Second
	// transitLimit and mostInTransit limit the search of another link's backlog, in time and in changes found.
	transitLimit  = 5 * time.Second
	mostInTransit = 200_000
)

// OtherLink is a link from a third, live node to the subscriber of a Backlog.
type OtherLink interface {
	// Next streams what the subscriber has yet to apply.
	Next(ctx context.Context) (*wal.Stream, error)
	// Await waits until the subscriber has applied the transaction with that commit LSN, and returns its progress.
	Await(ctx context.Context, commit topology.LSN) (topology.LSN, error)
}

// WaitFor lets a backlog wait for the changes that it has overtaken on other links.
func WaitFor(l *Backlog, others []OtherLink) { l.others = others }

// Overtakes reports whether one of the links has yet to bring an earlier change that may remove what Find has found.
func Overtakes(ctx context.Context, d Duplicate, others []OtherLink) bool {
	o := NewOrder(&Backlog{others: others})
	if o == nil || d.b.Whole {
		return false
	}
	o.Read(ctx, d.b)
	return o.Overtaken(d.b, d.rows.other(), d.at, d.rows.incoming != d.rows.present) != nil
}

// order implements apply.Order. It waits for single transactions, not for a link to catch up, because that link's later
// changes may be waiting for this backlog. Each was committed before the change that waits, so waits form no cycle.
type order struct {
	backlog *Backlog
	tables  map[topology.TableName]bool
	rows    map[rowName][]inTransit
	// progress is how far each of the other links is known to be applied.
	progress []topology.LSN
}

// inTransit is a change that another link has yet to apply.
type inTransit struct {
	link   int
	commit topology.LSN
	at     int64
	// frees is set if the row does not have its key afterwards.
	frees bool
}

// NewOrder returns the apply.Order for one replay of a backlog; nil if there is no other link.
func NewOrder(l *Backlog) apply.Order {
	if len(l.others) == 0 {
		return nil
	}
	return &order{
		backlog: l, tables: map[topology.TableName]bool{}, rows: map[rowName][]inTransit{},
		progress: make([]topology.LSN, len(l.others)),
	}
}

func (o *order) Knows(b *wal.Binding) bool { return o.tables[b.Rel.Table] }

func (o *order) Read(ctx context.Context, b *wal.Binding) {
	if o.Knows(b) {
		return
	}
	o.tables[b.Rel.Table] = true
	for link := range o.backlog.others {
		_ = o.readLink(ctx, link, b) // a broken link must not keep this one stopped
	}
}

func (o *order) readLink(ctx context.Context, link int, b *wal.Binding) error {
	ctx, cancel := context.WithTimeout(ctx, transitLimit)
	defer cancel()
	stream, err := o.backlog.others[link].Next(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }()
	found := 0
	for c, err := range wal.NewReader(stream).Changes(ctx) {
		if err != nil || found == mostInTransit {
			return err
		}
		if c.Tx.Origin != "" {
			continue
		}
		if row, frees, changes := changedRow(b, c); changes {
			o.rows[row] = append(o.rows[row], inTransit{link, c.Tx.CommitLSN, c.Tx.Time, frees})
			found++
		}
	}
	return nil
}

// changedRow returns the existing row of b's table that c changes. For a TRUNCATE it has no key.
func changedRow(b *wal.Binding, c *wal.Change) (row rowName, frees, changes bool) {
	same := func(rel *wal.Relation) bool { return rel.Table == b.Rel.Table }
	switch {
	case c.Kind == wal.MsgTruncate:
		return rowName{table: b.Rel.Table}, true, slices.ContainsFunc(c.Truncated, same)
	case c.Kind != wal.MsgUpdate && c.Kind != wal.MsgDelete, !same(c.Rel):
		return row, false, false
	}
	before, after := keyIn(b, c.Rel, c.Old), keyIn(b, c.Rel, c.New)
	if before == nil {
		before = after
	}
	return nameOf(b, before), !slices.Equal(before, after), before != nil
}

// keyIn returns b's key from a row of another node, whose columns may be in another order; nil if the row lacks it.
func keyIn(b *wal.Binding, rel *wal.Relation, row wal.Tuple) (key keyset.Key) {
	for _, k := range b.Key {
		at := slices.IndexFunc(rel.Columns, func(c wal.RelColumn) bool { return c.Name == k.Name })
		if at < 0 || at >= len(row) || row[at].Kind != wal.DatumText {
			return nil
		}
		key = append(key, string(row[at].Text))
	}
	return key
}

func nameOf(b *wal.Binding, key keyset.Key) rowName {
	return rowName{b.Rel.Table, schema.Spelling(b.Key, key).Encode()}
}

func (o *order) Overtaken(b *wal.Binding, key keyset.Key, at int64, updates bool) func(context.Context) {
	if !o.Knows(b) || o.backlog.waited >= overtakenLimit {
		return nil
	}
	earlier := slices.Concat(o.rows[nameOf(b, key)], o.rows[rowName{table: b.Rel.Table}])
	earlier = slices.DeleteFunc(earlier, func(c inTransit) bool {
		matters := c.frees || updates
		return !matters || c.at >= at || o.applied(c)
	})
	if len(earlier) == 0 {
		return nil
	}
	return func(ctx context.Context) { o.await(ctx, earlier) }
}

func (o *order) applied(c inTransit) bool { return c.commit < o.progress[c.link] }

func (o *order) await(ctx context.Context, changes []inTransit) {
	l, began := o.backlog, time.Now()
	ctx, cancel := context.WithTimeout(ctx, overtakenLimit-l.waited)
	defer cancel()
	for _, c := range slices.Backward(changes) {
		if o.applied(c) {
			continue
		}
		progress, err := l.others[c.link].Await(ctx, c.commit)
		if err != nil {
			l.waited = overtakenLimit
			return
		}
		o.progress[c.link] = progress
	}
	l.waited += time.Since(began)
}

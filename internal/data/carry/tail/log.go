package tail

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Log gives access to the WAL of the deposed node or, for Waiting, of the source.
type Log struct {
	Node string
	// Open streams the WAL between two LSNs.
	Open func(ctx context.Context, from, until topology.LSN) (*wal.Stream, error)
	// Conn is a session on the node, with db.TextSettings.
	Conn *pgconn.PgConn
}

// Span selects the node's local transactions whose commit records start in [From, Until).
type Span struct{ From, Until topology.LSN }

// each calls take for each message in a span, until take fails.
func (l Log) each(ctx context.Context, span Span, take func(*wal.Stream, *wal.Change) error) error {
	stream, err := l.Open(ctx, span.From, span.Until)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }() // nothing was written, so the error does not matter
	for m, err := range wal.NewReader(stream).Changes(ctx) {
		if err == nil && m.Tx.Origin == "" && m.Tx.CommitLSN >= span.From {
			err = take(stream, m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// table is a relation in the WAL, with the current names of the table and its columns on the node.
type table struct {
	*wal.Relation
	// bound is nil if the table was dropped, or its rows can no longer be identified.
	bound *wal.Binding
}

// keys returns the row's key before (found) and after (left) a change. Both are nil if the table has no key.
func (t *table) keys(m *wal.Change) (found, left keyset.Key) {
	if t.bound == nil || t.bound.Whole {
		return nil, nil
	}
	found, _ = t.bound.KeyOf(m.Old)
	if m.New == nil {
		return found, nil
	}
	left, _ = t.bound.KeyOf(m.New)
	if left == nil { // the key is an unchanged TOAST value
		left = found
	}
	return found, left
}

// changes calls take for each row change in a span, and once for each table of a TRUNCATE.
func (l Log) changes(ctx context.Context, span Span, take func(*table, *wal.Change) error) error {
	var catalog *wal.Catalog
	var tables wal.PerRelation[table]
	return l.each(ctx, span, func(stream *wal.Stream, m *wal.Change) (err error) {
		if catalog == nil {
			catalog = wal.NewCatalog(stream, l.Conn)
		}
		rels := m.Truncated
		if m.Rel != nil {
			rels = []*wal.Relation{m.Rel}
		}
		for _, rel := range rels {
			t, known := tables.Of(rel)
			if !known {
				*t, err = l.table(ctx, catalog, rel)
			}
			if err == nil {
				err = take(t, m)
			}
			if err != nil {
				break
			}
		}
		return err
	})
}

func (l Log) table(ctx context.Context, catalog *wal.Catalog, rel *wal.Relation) (table, error) {
	now, err := catalog.Present(ctx, rel)
	if err != nil || now.Dropped {
		return table{Relation: rel}, err
	}
	t := table{Relation: now.Rel}
	tab, err := schema.ReadTable(ctx, l.Conn, t.Table)
	if err == nil && now.Unclear == nil {
		t.bound, _ = wal.Bind(l.Node, t.Relation, tab) // without it the whole table is compared
	}
	return t, err
}

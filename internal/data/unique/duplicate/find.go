package duplicate

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/topology"
)

const (
	// searchedTransactions is how many transactions are searched for a duplicate. The apply worker need not be failing at the
	// first, because a transaction that changes no row on the subscriber does not advance its progress.
	searchedTransactions = 1000
	// probedBytes is how many bytes of changes are looked up on the subscriber at once.
	probedBytes = 256 << 10
)

// Duplicate is an incoming row with a key or a unique value that another row of the subscriber has.
type Duplicate struct {
	Table topology.TableName
	// Index is the unique index, and Value the duplicated value, as in (id)=(7).
	Index, Value string
	// LSN is the commit record of the transaction, which PostgreSQL calls its finish LSN.
	LSN topology.LSN
	// change is the position of the change in the stream.
	change int
	rows   rowNames
	// at is the commit timestamp of the transaction.
	at int64
	b  *wal.Binding
}

// rowNames holds, in encoded form, the key columns and the keys of both rows. unique lists the columns of the unique index.
type rowNames struct{ columns, incoming, present, unique string }

func (r rowNames) other() keyset.Key { return keyset.DecodeKey(r.present) }

// AsMarked returns the mark (the record on the server) that the two duplicates would get, with the provider's row first. Rows
// with the same key are never marked.
func AsMarked(d Duplicate, provider, node string) topology.Duplicate {
	return topology.Duplicate{
		State: topology.DuplicateOpen, Table: d.Table, Columns: keyset.DecodeKey(d.rows.columns), Unique: d.rows.unique,
		Keys: [2][]string{keyset.DecodeKey(d.rows.incoming), d.rows.other()}, Nodes: [2]string{provider, node},
	}
}

// search looks for the first duplicate in a stream.
type search struct {
	node   string
	conn   *pgconn.PgConn
	tables []topology.TableName
	probes map[uint32]*probe

	transactions, changes, bytes int
	found                        *Duplicate
}

// Find returns the first duplicate among the provider's own transactions in next, or nil. conn is a session on the subscriber,
// and tables are the tables of its subscription. It writes nothing.
func Find(ctx context.Context, node string, conn *pgconn.PgConn, tables []topology.TableName, next *wal.Stream) (*Duplicate, error) {
	s := &search{node: node, conn: conn, tables: tables, probes: map[uint32]*probe{}}
	err := configureReader(ctx, conn)
	if err == nil {
		err = s.read(ctx, next)
	}
	if _, unfit := errors.AsType[*topology.Fault](err); unfit || err == nil {
		err = s.lookUp(ctx) // a mismatched table stops the worker, unless a duplicate comes first
	}
	return s.found, err
}

// read reads until a duplicate is found, or enough was searched.
func (s *search) read(ctx context.Context, next *wal.Stream) error {
	for c, err := range wal.NewReader(next).Changes(ctx) {
		if err == nil && c.Tx.Origin == "" {
			err = s.take(ctx, c)
		}
		if err != nil || s.found != nil || s.transactions == searchedTransactions {
			return err
		}
	}
	return nil
}

func (s *search) take(ctx context.Context, c *wal.Change) error {
	switch c.Kind {
	case wal.MsgCommit:
		s.transactions++
		if s.transactions == 1 {
			return s.lookUp(ctx)
		}
	case wal.MsgTruncate: // no existing row of the subscriber can collide after that
		err := s.lookUp(ctx)
		for _, rel := range c.Truncated {
			s.probes[rel.ID] = nil
		}
		return err
	case wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete:
		return s.change(ctx, c)
	}
	return nil
}

func (s *search) change(ctx context.Context, c *wal.Change) error {
	p, err := s.probe(ctx, c.Rel)
	if err != nil || p == nil {
		return err
	}
	s.changes++
	p.add(c, s.changes)
	s.bytes += len(c.Raw)
	if s.bytes >= probedBytes {
		return s.lookUp(ctx)
	}
	return nil
}

// probe returns the probe for a relation's current definition; nil if its rows cannot collide.
func (s *search) probe(ctx context.Context, rel *wal.Relation) (*probe, error) {
	old, known := s.probes[rel.ID]
	if known && (old == nil || old.b.Rel == rel) {
		return old, nil
	}
	if err := s.lookUp(ctx); err != nil {
		return nil, err
	}
	p, err := newProbe(ctx, s.node, s.conn, rel)
	if err != nil || !slices.Contains(s.tables, rel.Table) {
		s.probes[rel.ID] = nil
		return nil, err
	}
	s.probes[rel.ID] = p
	if old != nil {
		p.changed = old.changed
	}
	return p, nil
}

// lookUp asks the subscriber about the rows that were collected.
func (s *search) lookUp(ctx context.Context) error {
	s.bytes = 0
	for _, p := range s.probes {
		if p == nil {
			continue
		}
		err := p.lookUp(ctx, s.conn, func(d Duplicate) {
			if s.found == nil || d.change < s.found.change {
				s.found = &d
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

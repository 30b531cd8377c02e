package duplicate

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/wal"
	"healer/topology"
)

const (
	// searchedTransactions is how many are searched for a duplicate. The worker need not fail at the first:
	// one that changes no row on the subscriber does not move its progress.
	searchedTransactions = 1000
	// probedBytes is how much of the log is looked up at once.
	probedBytes = 256 << 10
)

// Duplicate is an incoming row with a key or a unique value that another row of the subscriber has.
type Duplicate struct {
	Table topology.TableName
	// Index is the unique index, Value what is in it twice, as in (id)=(7).
	Index, Value string
	// LSN is the commit record of the transaction, which PostgreSQL calls its finish LSN.
	LSN topology.LSN
	// change numbers the changes of the stream.
	change int
}

// search looks for the first duplicate in a stream.
type search struct {
	node   string
	conn   *pgconn.PgConn
	tables []topology.TableName
	rels   map[uint32]*wal.Relation
	probes map[uint32]*probe

	lsn                          topology.LSN
	foreign                      bool
	transactions, changes, bytes int
	found                        *Duplicate
}

// Find returns the first duplicate among the provider's own transactions in next; nil if there is
// none. conn is a session on the subscriber, tables are those of its subscription. It writes nothing.
func Find(ctx context.Context, node string, conn *pgconn.PgConn, tables []topology.TableName, next *wal.Stream) (*Duplicate, error) {
	s := &search{node: node, conn: conn, tables: tables, rels: map[uint32]*wal.Relation{}, probes: map[uint32]*probe{}}
	err := configureReader(ctx, conn)
	for err == nil && s.found == nil && s.transactions < searchedTransactions {
		var m wal.Message
		if m, err = next.Next(ctx); err == nil {
			err = s.take(ctx, m)
		}
	}
	if _, unfit := errors.AsType[*topology.Fault](err); unfit || err == nil || errors.Is(err, io.EOF) {
		err = s.lookUp(ctx) // a table that does not fit stops the worker, unless a duplicate comes first
	}
	return s.found, err
}

func (s *search) take(ctx context.Context, m wal.Message) error {
	switch {
	case m.Kind == wal.MsgBegin:
		s.lsn, s.foreign = m.LSN, false
	case m.Kind == wal.MsgOrigin:
		s.foreign = true
	case m.Kind == wal.MsgRelation:
		s.rels[m.Rel.ID] = m.Rel
	case s.foreign:
	case m.Kind == wal.MsgCommit:
		if s.transactions++; s.transactions == 1 {
			return s.lookUp(ctx)
		}
	case m.Kind == wal.MsgTruncate: // no row of the subscriber is in the way after that
		err := s.lookUp(ctx)
		for _, id := range m.RelIDs {
			s.probes[id] = nil
		}
		return err
	case m.Kind == wal.MsgInsert, m.Kind == wal.MsgUpdate, m.Kind == wal.MsgDelete:
		return s.change(ctx, m)
	}
	return nil
}

func (s *search) change(ctx context.Context, m wal.Message) error {
	p, err := s.probe(ctx, m.RelID)
	if err != nil || p == nil {
		return err
	}
	s.changes++
	p.add(m, s.changes, s.lsn)
	if s.bytes += len(m.Raw); s.bytes >= probedBytes {
		return s.lookUp(ctx)
	}
	return nil
}

// probe returns that of a relation as it is described now; nil if its rows cannot collide.
func (s *search) probe(ctx context.Context, id uint32) (*probe, error) {
	rel := s.rels[id]
	old, known := s.probes[id]
	if rel == nil || known && (old == nil || old.b.Rel == rel) {
		return old, nil
	}
	if err := s.lookUp(ctx); err != nil {
		return nil, err
	}
	p, err := newProbe(ctx, s.node, s.conn, rel)
	if err != nil || !slices.Contains(s.tables, rel.Table) {
		s.probes[id] = nil
		return nil, err
	}
	if s.probes[id] = p; old != nil {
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

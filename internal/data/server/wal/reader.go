package wal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"

	"healer/internal/sql/schema"
	"healer/topology"
)

// Source is what a Reader needs of a *Stream.
type Source interface {
	Next(ctx context.Context) (Message, error)
	Malformed(err error) error
}

// Transaction is a committed transaction in a node's WAL.
type Transaction struct {
	XID uint32
	// CommitLSN is the start of its commit record. EndLSN is the end of that record, and is only known at MsgCommit.
	CommitLSN, EndLSN topology.LSN
	// Time is its commit timestamp, in microseconds since 2000-01-01 UTC.
	Time int64
	// Origin is the replication origin under which it was applied, and OriginLSN its commit LSN on the origin node. Origin is
	// empty for a local transaction, and also if the replication origin has been dropped.
	Origin    string
	OriginLSN topology.LSN
}

// Change is an INSERT, UPDATE or DELETE of a row, a TRUNCATE, or the BEGIN or COMMIT around them.
type Change struct {
	Kind MsgKind
	Tx   Transaction
	// Rel is the row's table as it was logged; use a Catalog for its current name. The pointer stays the same until the stream
	// sends a new Relation message for the table.
	Rel *Relation
	// Old is the old key or the whole old row, depending on OldKind ('K' or 'O'). It is nil if the key did not change. Old and
	// New have a value for each column of Rel.
	Old, New Tuple
	OldKind  byte
	// Raw is the undecoded message, from which the change can be decoded again.
	Raw []byte
	// Truncated are the tables of a TRUNCATE. RestartIdentity is set if it resets the sequences that columns own.
	Truncated       []*Relation
	RestartIdentity bool
	// Effect is set if the change is a side effect of a recorded schema change: it lies between the INSERT and the
	// DELETE of a record in Healer's DDL journal table. No client made it, and every node that receives the record
	// makes the same change itself.
	Effect bool
	// After has the records of that kind which precede the change. They are no changes of their own.
	After []After
}

// Journal reports whether the change is the INSERT or DELETE of a record in the DDL journal table. Such a change represents a
// schema change, not user data.
func (c *Change) Journal() bool { return c.Rel != nil && c.Rel.Table == schema.Journal() }

// Reader turns the messages of a stream into changes, each with its transaction and its table.
type Reader struct {
	from      Source
	relations map[uint32]*Relation
	change    Change
	// message is the last message read. held is set if it was read ahead, in search of an Origin message, and is
	// still to be processed.
	message Message
	held    bool
	// inRecord is set between the INSERT and the DELETE of a journal record.
	inRecord bool
}

// NewReader reads a stream from its beginning.
func NewReader(from Source) *Reader {
	return &Reader{from: from, relations: map[uint32]*Relation{}}
}

// Changes yields the changes in commit order, until the stream ends or fails. Each change is valid only until the next one, so
// that rows need no allocation. A later call continues where the previous one stopped.
func (r *Reader) Changes(ctx context.Context) iter.Seq2[*Change, error] {
	return func(yield func(*Change, error) bool) {
		for {
			err := r.next(ctx)
			if err != nil && err != io.EOF { //nolint:errorlint // a wrapped EOF means a broken connection
				yield(nil, err)
			}
			if err != nil || !yield(&r.change, nil) {
				return
			}
		}
	}
}

// next reads up to the next change.
func (r *Reader) next(ctx context.Context) (err error) {
	m, c := &r.message, &r.change
	c.After = c.After[:0]
	for {
		if !r.held {
			*m, err = r.from.Next(ctx)
			if err != nil {
				return err
			}
		}
		r.held = false
		*c = Change{Kind: m.Kind, Tx: c.Tx, Old: m.Old, New: m.New, OldKind: m.OldKind, Raw: m.Raw, After: c.After}
		switch m.Kind {
		case MsgBegin:
			return r.begin(ctx)
		case MsgInsert, MsgUpdate, MsgDelete:
			if err := r.row(); err != nil || !r.holdAfter() {
				return err
			}
		case MsgTruncate:
			return r.truncate()
		case MsgCommit:
			c.Tx.EndLSN = m.LSN
			return nil
		case MsgRelation:
			r.relations[m.Rel.ID] = m.Rel
		case MsgOrigin:
			return r.from.Malformed(errors.New("logical replication protocol violation: an Origin message does not directly follow a Begin message"))
		case MsgType, MsgMessage, msgStreamAbort:
		}
	}
}

// begin reads one message ahead, because the server sends the origin after BEGIN.
func (r *Reader) begin(ctx context.Context) (err error) {
	m, c := &r.message, &r.change
	c.Tx, c.Raw, r.inRecord = Transaction{XID: m.XID, CommitLSN: m.LSN, Time: m.Time}, nil, false
	*m, err = r.from.Next(ctx)
	if err != nil {
		return err
	}
	r.held = m.Kind != MsgOrigin
	if !r.held {
		c.Tx.Origin, c.Tx.OriginLSN = m.Origin, m.LSN
	}
	return nil
}

func (r *Reader) row() (err error) {
	c := &r.change
	c.Rel, err = r.relation(r.message.RelID)
	if err != nil {
		return err
	}
	if n := len(c.Rel.Columns); c.New != nil && len(c.New) != n || c.Old != nil && len(c.Old) != n {
		return r.from.Malformed(fmt.Errorf("logical replication protocol violation: a row of table %s does not have the same number of columns "+
			"as the Relation message that describes the table (%d)", c.Rel.Table, n))
	}
	if c.Journal() {
		r.inRecord = c.Kind == MsgInsert
	} else {
		c.Effect = r.inRecord
	}
	return nil
}

func (r *Reader) truncate() error {
	r.change.RestartIdentity, r.change.Effect = r.message.Restart, r.inRecord
	for _, id := range r.message.RelIDs {
		rel, err := r.relation(id)
		if err != nil {
			return err
		}
		r.change.Truncated = append(r.change.Truncated, rel)
	}
	return nil
}

func (r *Reader) relation(id uint32) (*Relation, error) {
	if rel := r.relations[id]; rel != nil {
		return rel, nil
	}
	return nil, r.from.Malformed(fmt.Errorf("logical replication protocol violation: a change to the table with OID %d came without a Relation message that describes it", id))
}

// PerRelation caches a value for each table, for the user of a Reader. An entry expires when the stream sends a new Relation
// message for the table. The zero value is an empty cache.
type PerRelation[T any] struct{ entries map[uint32]*described[T] }

type described[T any] struct {
	rel   *Relation
	value T
}

// Of returns the cached value for the relation of a Change. If there is none, it adds a zero value for the caller to fill in.
func (p *PerRelation[T]) Of(rel *Relation) (value *T, known bool) {
	if e := p.entries[rel.ID]; e != nil && e.rel == rel {
		return &e.value, true
	}
	if p.entries == nil {
		p.entries = map[uint32]*described[T]{}
	}
	e := &described[T]{rel: rel}
	p.entries[rel.ID] = e
	return &e.value, false
}

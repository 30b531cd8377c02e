package wal

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"healer/topology"
)

// This file parses pgoutput messages, protocol version 1. pglogrepl is not used for that, because it indexes and allocates
// by the lengths in a message without checking them. It also copies each value byte by byte, whereas the values here are
// slices of the message.

// DatumKind is how a column's value is sent.
type DatumKind byte

// The kinds of values.
const (
	DatumNull DatumKind = 'n'
	// DatumUnchanged is a TOASTed value which the update did not change; it is
	// not sent.
	DatumUnchanged DatumKind = 'u'
	DatumText      DatumKind = 't'
)

// Datum is one column's value. Text is valid only as long as the message.
type Datum struct {
	Kind DatumKind
	Text []byte
}

// Value returns a copy of the text that stays valid after the message; nil for NULL or an unchanged value.
func (d Datum) Value() []byte {
	if d.Kind != DatumText {
		return nil
	}
	return append([]byte{}, d.Text...)
}

// Tuple is a row in the column order of its relation.
type Tuple []Datum

// IdentityFull is the replica identity of a table whose old rows are sent in full.
const IdentityFull = 'f'

// WholeOldRow is the OldKind of a change that has all of the old row, and not only its key.
const WholeOldRow = 'O'

// Relation is a table as the source described it in the stream.
type Relation struct {
	ID    uint32
	Table topology.TableName
	// Identity is pg_class.relreplident: d, n, f or i.
	Identity byte
	Columns  []RelColumn
}

// RelColumn is a column of a relation.
type RelColumn struct {
	Name string
	// Key is true for the columns of the replica identity.
	Key bool
	// Type is the OID of its type.
	Type uint32
	// Dropped is set by a Catalog for a column that no longer exists. Name is then a placeholder that matches no real column.
	Dropped bool
	// Filled is set for a column that a migration has added and filled since, so that it identifies no old row.
	Filled bool
}

// Names returns the names of the columns.
func (r *Relation) Names() []string {
	names := make([]string, len(r.Columns))
	for i, c := range r.Columns {
		names[i] = c.Name
	}
	return names
}

// SameAs reports whether both describe the same table in the same way.
func (r *Relation) SameAs(o *Relation) bool {
	return r.ID == o.ID && r.Table == o.Table && r.Identity == o.Identity && slices.Equal(r.Columns, o.Columns)
}

// MsgKind is the first byte of a message.
type MsgKind byte

// The kinds of messages.
const (
	MsgBegin    MsgKind = 'B'
	MsgOrigin   MsgKind = 'O'
	MsgCommit   MsgKind = 'C'
	MsgRelation MsgKind = 'R'
	MsgInsert   MsgKind = 'I'
	MsgUpdate   MsgKind = 'U'
	MsgDelete   MsgKind = 'D'
	MsgTruncate MsgKind = 'T'
	// MsgType and MsgMessage are not about rows.
	MsgType    MsgKind = 'Y'
	MsgMessage MsgKind = 'M'
)

// Message is one decoded message; which fields are set depends on its kind.
type Message struct {
	Kind MsgKind
	// LSN is the start of the commit record in a Begin message, the end of the transaction in a Commit message, and the commit
	// LSN on the origin node in an Origin message.
	LSN topology.LSN
	// Time is the commit's time, in microseconds since 2000-01-01 UTC.
	Time int64
	// XID is the transaction's id on the source, in a Begin message.
	XID    uint32
	Origin string
	Rel    *Relation
	// RelID is the table of a row change, RelIDs those of a truncate.
	RelID  uint32
	RelIDs []uint32
	// Restart is set when a truncate resets the sequences that columns own.
	Restart bool
	// Old is the old key or the whole old row, depending on OldKind ('K' or 'O'). It is nil if the key did not change.
	Old, New Tuple
	OldKind  byte
	// Raw is the message as it was read from the stream; it is not overwritten.
	Raw []byte
}

// wire reads a message with bounds checks, and keeps the first error.
type wire struct {
	b   []byte
	err error
}

func (w *wire) fail(what string) {
	if w.err == nil {
		w.err = fmt.Errorf("message ends within %s", what)
		w.b = nil
	}
}

func (w *wire) take(n int, what string) []byte {
	if n < 0 || n > len(w.b) {
		w.fail(what)
		return nil
	}
	out := w.b[:n:n]
	w.b = w.b[n:]
	return out
}

func (w *wire) byte(what string) byte {
	if b := w.take(1, what); b != nil {
		return b[0]
	}
	return 0
}

func (w *wire) uint16(what string) uint16 {
	if b := w.take(2, what); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (w *wire) uint32(what string) uint32 {
	if b := w.take(4, what); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (w *wire) uint64(what string) uint64 {
	if b := w.take(8, what); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (w *wire) string(what string) string { return string(w.cstring(what)) }

func (w *wire) cstring(what string) []byte {
	i := bytes.IndexByte(w.b, 0)
	if i < 0 {
		w.fail(what)
		return nil
	}
	s := w.b[:i]
	w.b = w.b[i+1:]
	return s
}

// tuple reads a row into buf, which it may grow.
func (w *wire) tuple(buf Tuple) Tuple {
	n := int(w.uint16("column count"))
	// Every column takes at least one byte. A larger count is corrupt, and must not be used to size an allocation.
	if n > len(w.b) {
		w.fail("row")
		return nil
	}
	out := buf[:0]
	for range n {
		d := Datum{Kind: DatumKind(w.byte("column"))}
		switch d.Kind {
		case DatumNull, DatumUnchanged:
		case DatumText:
			d.Text = w.take(int(w.uint32("value length")), "value")
		default:
			if w.err == nil {
				w.err = fmt.Errorf("logical replication protocol violation: column value of unknown kind %q", byte(d.Kind))
			}
		}
		if w.err != nil {
			return nil
		}
		out = append(out, d)
	}
	return out
}

// Decoder decodes messages and reuses its buffers: a message is valid until the
// next one is decoded.
type Decoder struct {
	oldBuf, newBuf Tuple
	// origin is the last origin's name, which is usually also the next one's.
	origin string
}

func (d *Decoder) name(b []byte) string {
	if d.origin != string(b) {
		d.origin = string(b)
	}
	return d.origin
}

// Decode reads one message. It never panics and never allocates more than a
// small multiple of the message's size, whatever the bytes.
func (d *Decoder) Decode(b []byte) (Message, error) {
	if len(b) == 0 {
		return Message{}, fmt.Errorf("pgoutput message is empty")
	}
	m := Message{Kind: MsgKind(b[0])}
	w := &wire{b: b[1:]}
	switch m.Kind {
	case MsgBegin:
		m.LSN = topology.LSN(w.uint64("final LSN"))
		m.Time = int64(w.uint64("commit time")) //nolint:gosec // two's complement is meant
		m.XID = w.uint32("xid")
	case MsgCommit:
		w.byte("flags")
		w.uint64("commit LSN")
		m.LSN = topology.LSN(w.uint64("end LSN"))
		m.Time = int64(w.uint64("commit time")) //nolint:gosec // two's complement is meant
	case MsgOrigin:
		m.LSN = topology.LSN(w.uint64("origin LSN"))
		m.Origin = d.name(w.cstring("origin name"))
	case MsgRelation:
		m.Rel = w.relation()
	case MsgInsert:
		m.RelID = w.uint32("relation id")
		w.expectNew(w.byte("row marker"))
		m.New = w.tuple(d.newBuf)
	case MsgUpdate:
		m.RelID = w.uint32("relation id")
		mark := w.byte("row marker")
		if mark == 'K' || mark == 'O' {
			m.OldKind, m.Old = mark, w.tuple(d.oldBuf)
			mark = w.byte("row marker")
		}
		w.expectNew(mark)
		m.New = w.tuple(d.newBuf)
	case MsgDelete:
		m.RelID = w.uint32("relation id")
		m.OldKind = w.byte("row marker")
		if w.err == nil && m.OldKind != 'K' && m.OldKind != 'O' {
			w.err = fmt.Errorf("logical replication protocol violation: the old row of a DELETE is marked %q, expected K or O", m.OldKind)
		}
		m.Old = w.tuple(d.oldBuf)
	case MsgTruncate:
		m.RelIDs, m.Restart = w.truncated()
	case MsgType, MsgMessage:
		// Ignored on purpose: the target has its own types, and logical messages are not rows.
	case msgStreamAbort:
		// PostgreSQL 18 sends this even in protocol 1, for subtransactions of a large transaction of which it has sent
		// nothing (ReorderBufferCheckAndTruncateAbortedTXN in reorderbuffer.c).
	default:
		return Message{}, fmt.Errorf("logical replication protocol violation: pgoutput message of unknown kind %q", b[0])
	}
	if w.err != nil {
		return Message{}, fmt.Errorf("pgoutput message %q: %w", b[0], w.err)
	}
	if m.Old != nil {
		d.oldBuf = m.Old
	}
	if m.New != nil {
		d.newBuf = m.New
	}
	return m, nil
}

func (w *wire) expectNew(mark byte) {
	if w.err == nil && mark != 'N' {
		w.err = fmt.Errorf("logical replication protocol violation: the new row of an INSERT or UPDATE is marked %q, expected N", mark)
	}
}

func (w *wire) relation() *Relation {
	r := &Relation{ID: w.uint32("relation id")}
	r.Table.Schema = w.string("schema")
	if r.Table.Schema == "" {
		// pgoutput sends an empty name for pg_catalog.
		r.Table.Schema = "pg_catalog"
	}
	r.Table.Name = w.string("table name")
	r.Identity = w.byte("replica identity")
	for range int(w.uint16("column count")) {
		c := RelColumn{Key: w.byte("column flags")&1 != 0}
		c.Name = w.string("column name")
		c.Type = w.uint32("column type")
		w.uint32("column type modifier")
		if w.err != nil {
			return nil
		}
		r.Columns = append(r.Columns, c)
	}
	return r
}

// truncated reads the tables of a TRUNCATE. Those that CASCADE reached are listed too, so
// that option needs no handling.
func (w *wire) truncated() (ids []uint32, restart bool) {
	const restartSequences = 2
	n := int(w.uint32("relation count"))
	restart = w.byte("truncate options")&restartSequences != 0
	if n < 0 || n > len(w.b)/4 {
		w.fail("relation ids")
		return nil, false
	}
	ids = make([]uint32, n)
	for i := range ids {
		ids[i] = w.uint32("relation id")
	}
	return ids, restart
}

package wire

import (
	"slices"

	"healer/topology"
)

// Kind is the first byte of a message.
type Kind byte

// The kinds of the native format, src/spock_proto_native.c.
const (
	// Startup is the first message of a stream.
	Startup Kind = 'S'
	Begin   Kind = 'B'
	// Origin follows each Begin and has the transaction's author.
	Origin Kind = 'O'
	// CommitOrder follows each Origin; it serves Spock's groups of slots.
	CommitOrder Kind = 'L'
	Relation    Kind = 'R'
	Insert      Kind = 'I'
	Update      Kind = 'U'
	Delete      Kind = 'D'
	Truncate    Kind = 'T'
	Commit      Kind = 'C'
	// Text is a logical message of Spock's own, for example from spock.sync_event.
	Text Kind = 'M'
)

// Message is a decoded message; which fields are set depends on its kind. Its data is
// valid until the next one is decoded.
type Message struct {
	Kind Kind
	// Written is the provider's write position when it sent the message; 0 if the message
	// has none.
	Written topology.LSN
	// LSN is the start of the commit record for Begin and Commit, the end LSN of the
	// author's commit for Origin (0 for the provider's own), the message's LSN for Text.
	LSN topology.LSN
	// End is the end of a transaction, in Commit.
	End topology.LSN
	// Time is a commit time in microseconds since 2000-01-01 UTC: for Begin and Commit
	// the transaction's, for CommitOrder that of the previous transaction, 0 if unknown.
	Time int64
	XID  uint32
	// Node is the author's id in Origin: 16 bits of a hash of the node's name
	// (create_node in src/spock_node.c). After a recovery by Healer it may be the
	// roident of the subscription's origin instead.
	Node uint16
	// Name is the author's name in Origin, if the provider knows and sends it; for Text
	// it is the prefix.
	Name string
	// Params are the startup message's.
	Params map[string]string
	// Table is the table that a Relation describes.
	Table *Table
	// Rel is the table of a row change, Rels those of a Truncate.
	Rel  uint32
	Rels []uint32
	// Cascade and Restart are the options of a Truncate.
	Cascade, Restart bool
	// Old has the old key or row, nil when none was sent; New the new row.
	Old, New Row
	// Body is the body of a Text, Transactional whether it is part of a transaction.
	Body          []byte
	Transactional bool
}

// Table is a table as the provider describes it before its first change, and again after
// it was altered.
type Table struct {
	ID      uint32
	Name    topology.TableName
	Columns []Column
}

// Keyed reports whether a column belongs to the replica identity. With REPLICA IDENTITY
// FULL there is no index, and no column is marked (INDEX_ATTR_BITMAP_IDENTITY_KEY).
func (t *Table) Keyed() bool {
	return slices.ContainsFunc(t.Columns, func(c Column) bool { return c.Key })
}

// Column is a column that is sent: generated and dropped ones are not.
type Column struct {
	Name string
	// Key is set for the columns of the replica identity's index.
	Key bool
	// Type and Modifier are pg_attribute.atttypid and atttypmod.
	Type     uint32
	Modifier int32
}

// Format is how a value is sent.
type Format byte

// The formats, spock_write_tuple in src/spock_proto_native.c.
const (
	Null Format = 'n'
	// Unchanged is a TOASTed value that the update did not change.
	Unchanged Format = 'u'
	// InText is the type's text output, without the NUL that is sent after it.
	InText Format = 't'
	// InBinary is the output of the type's send function, InMemory the server's internal
	// form. Both are sent only on request.
	InBinary Format = 'b'
	InMemory Format = 'i'
)

// Value is one column's value.
type Value struct {
	Format Format
	// Data is nil for Null and Unchanged.
	Data []byte
}

// Row is a row in the column order of its table.
type Row []Value

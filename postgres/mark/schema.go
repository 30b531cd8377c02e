package mark

import (
	"cmp"
	"fmt"
	"strings"

	"healer/topology"
)

// Schema marks that Healer has changed a node's schema and has not yet finished the links with Peer: changes in the old table
// layout may still be in flight, and new tables may not be replicated yet.
type Schema struct {
	Peer string
	// XID is the transaction that made the change.
	XID uint32
	// Table (an OID) and Column (an attnum) identify a column whose values must be copied from the node Author. They are
	// zero if there is none.
	Table  uint32
	Column int16
	Author string
	// Meaning is set if a column of the same name held values with a different meaning in the old layout.
	Meaning Meaning
	// doubts is set instead in a mark made by Doubting. It encodes the rows that may still hold such an old
	// value in the column.
	doubts string
}

// Meaning says how a column's values are derived from those in the old table layout.
type Meaning struct {
	// Since is the id of the transaction that changed the column on the node Author.
	Since uint32
	// From is the attnum of the column that previously had this name, or 0.
	From int16
	// Evidence and Conversion record what is known about the change, as defined by package schemachange.
	Evidence, Conversion string
}

const schemaFormat = "%d/%d/%d/%q/%q/%d/%d/%q/%q/"

// schemasOf returns the prefix of a database's Schema marks.
func schemasOf(database string) string { return Prefix + "schema:" + database + ":" }

// Name returns the mark's name in the given database.
func (s Schema) Name(database string) string {
	m := s.Meaning
	return schemasOf(database) + fmt.Sprintf(schemaFormat, s.XID, s.Table, s.Column, s.Peer, s.Author, m.Since, m.From, m.Evidence, m.Conversion) + s.doubts
}

// ParseSchema parses a Schema mark of the given database.
func ParseSchema(database, name string) (s Schema, ok bool) {
	rest, ok := strings.CutPrefix(name, schemasOf(database))
	m := &s.Meaning
	_, err := fmt.Sscanf(rest, schemaFormat, &s.XID, &s.Table, &s.Column, &s.Peer, &s.Author, &m.Since, &m.From, &m.Evidence, &m.Conversion)
	s.doubts = rest[strings.LastIndexByte(rest, '/')+1:]
	return s, ok && err == nil && s.Name(database) == name
}

// Compare orders marks by their columns, and then by their transactions.
func (s Schema) Compare(o Schema) int {
	return cmp.Or(cmp.Compare(s.Table, o.Table), cmp.Compare(s.Column, o.Column), cmp.Compare(s.XID, o.XID), cmp.Compare(s.Meaning.Conversion, o.Meaning.Conversion))
}

// DoubtsOf returns the prefix of the marks that list a column's rows in doubt, which may still hold a value
// with the old meaning.
func DoubtsOf(database string, table uint32, column int16) string {
	return fmt.Sprintf("%s0/%d/%d/", schemasOf(database), table, column)
}

// Doubting returns the names of as many marks as are needed to list rows as in doubt for the column of s.
func (s Schema) Doubting(database string, rows Rows) []string {
	return newPacker(Schema{Peer: s.Peer, Table: s.Table, Column: s.Column, Author: s.Author}.Name(database)).names(rows.validUTF8())
}

// Doubts returns the rows listed in a mark made by Doubting.
func (s Schema) Doubts() (Rows, bool) { return RowsOf(topology.Owed{Rows: s.doubts}) }

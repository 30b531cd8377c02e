package mark

import (
	"fmt"
	"strings"
)

// Schema is the mark that Healer has changed a node's schema, and that its links with Peer are not finished yet: changes
// may be in flight in the old shape, and new tables may not be replicated.
type Schema struct {
	Peer string
	// XID is the transaction that made the change.
	XID uint32
	// Table and Column are the OID and the number of a column whose values have to be those on Author; else zero.
	Table  uint32
	Column int16
	Author string
}

// schemasOf is the prefix of those marks.
func schemasOf(database string) string { return Prefix + "schema:" + database + ":" }

// Name is the mark's name in the database.
func (s Schema) Name(database string) string {
	return fmt.Sprintf("%s%d/%d/%d/%q/%q", schemasOf(database), s.XID, s.Table, s.Column, s.Peer, s.Author)
}

// ParseSchema parses such a mark of the database.
func ParseSchema(database, name string) (s Schema, ok bool) {
	rest, ok := strings.CutPrefix(name, schemasOf(database))
	_, err := fmt.Sscanf(rest, "%d/%d/%d/%q/%q", &s.XID, &s.Table, &s.Column, &s.Peer, &s.Author)
	return s, ok && err == nil && s.Name(database) == name
}

package mark

import (
	"bytes"
	"compress/flate"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"healer/topology"
)

// maxNameLength limits the length of a mark's name, in bytes. PostgreSQL 18 accepts 512.
const maxNameLength = 500

// Rows identifies rows of one table by their keys. A key is the text of its values, in the order of Columns. Without keys, it
// means the whole table.
type Rows struct {
	Table   topology.TableName `json:"table"`
	Columns []string           `json:"columns,omitempty"`
	Keys    [][]string         `json:"keys,omitempty"`
}

// rowsSeparator separates an Owed mark's name from the encoded rows. A release that does not know marks for individual rows
// reads the suffix as part of the origin's name, and compares all rows.
const rowsSeparator = "="

// OwedRowsOf returns the prefix of the marks for individual rows that must still be compared with node, because of a gap in
// origin's transactions.
func OwedRowsOf(database, node, origin string) string {
	return Owed(database, node, origin) + rowsSeparator
}

// OwedRows returns the names of as many marks as are needed to list the rows. The whole table is marked instead if a key is too
// long for a name, or is not valid UTF-8, as can happen in a SQL_ASCII database.
func OwedRows(database, node, origin string, rows Rows) []string {
	return newPacker(OwedRowsOf(database, node, origin)).names(rows.validUTF8())
}

// validUTF8 returns r if all keys are valid UTF-8, and otherwise the whole table.
func (r Rows) validUTF8() Rows {
	if slices.ContainsFunc(r.Keys, func(k []string) bool { return !utf8.ValidString(strings.Join(k, "")) }) {
		return Rows{Table: r.Table}
	}
	return r
}

// packer compresses and encodes rows into mark names.
type packer struct {
	prefix string
	out    bytes.Buffer
	to     *flate.Writer
}

func newPacker(prefix string) *packer {
	p := &packer{prefix: prefix}
	to, err := flate.NewWriter(&p.out, flate.DefaultCompression)
	if err != nil {
		panic(err) // the compression level is valid
	}
	p.to = to
	return p
}

// names divides the rows until each part fits into a name.
func (p *packer) names(rows Rows) (names []string) {
	name := p.name(rows)
	half := len(rows.Keys) / 2
	switch {
	case len(name) <= maxNameLength || len(rows.Keys) == 0:
		return []string{name}
	case half == 0:
		return p.names(Rows{Table: rows.Table})
	}
	for _, keys := range [][][]string{rows.Keys[:half], rows.Keys[half:]} {
		names = append(names, p.names(Rows{Table: rows.Table, Columns: rows.Columns, Keys: keys})...)
	}
	return names
}

func (p *packer) name(rows Rows) string {
	p.out.Reset()
	p.to.Reset(&p.out)
	if err := errors.Join(json.NewEncoder(p.to).Encode(rows), p.to.Close()); err != nil {
		panic(err) // neither writing to a buffer nor encoding strings can fail
	}
	return p.prefix + base64.RawURLEncoding.EncodeToString(p.out.Bytes())
}

// RowsOf returns the rows that a mark lists. It returns false if the mark lists none, or uses an encoding that this release
// does not know. The mark then applies to all rows of all tables.
func RowsOf(o topology.Owed) (rows Rows, ok bool) {
	packed, err := base64.RawURLEncoding.DecodeString(o.Rows)
	if err != nil || len(packed) == 0 {
		return Rows{}, false
	}
	text, err := io.ReadAll(flate.NewReader(bytes.NewReader(packed)))
	if err != nil || json.Unmarshal(text, &rows) != nil || rows.Table.Name == "" {
		return Rows{}, false
	}
	for _, k := range rows.Keys {
		if len(k) != len(rows.Columns) {
			return Rows{}, false
		}
	}
	return rows, true
}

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

// longest is how many bytes the name of a mark may have: PostgreSQL 18 takes 512.
const longest = 500

// Rows are rows of one table, named by their keys: the text of the values in the order of Columns.
// Without keys the whole table is meant.
type Rows struct {
	Table   topology.TableName `json:"table"`
	Columns []string           `json:"columns,omitempty"`
	Keys    [][]string         `json:"keys,omitempty"`
}

// ofRows separates the packed rows from the mark that means all rows. A version that does not know
// marks for some rows takes all of it for the name of an origin, and compares all rows.
const ofRows = "="

// OwedRowsOf is the prefix of the marks that some rows still have to be compared with a node,
// because of a gap of origin.
func OwedRowsOf(database, node, origin string) string {
	return Owed(database, node, origin) + ofRows
}

// OwedRows names such marks for the rows: as many as it takes to name them all. If a key is too long
// for a name, or not in UTF-8, as in a database without an encoding, the whole table is owed.
func OwedRows(database, node, origin string, rows Rows) []string {
	return newPacker(OwedRowsOf(database, node, origin)).names(rows.legible())
}

// legible returns the whole table if a key is not in UTF-8.
func (r Rows) legible() Rows {
	if slices.ContainsFunc(r.Keys, func(k []string) bool { return !utf8.ValidString(strings.Join(k, "")) }) {
		return Rows{Table: r.Table}
	}
	return r
}

// packer makes names with rows.
type packer struct {
	prefix string
	out    bytes.Buffer
	to     *flate.Writer
}

func newPacker(prefix string) *packer {
	p := &packer{prefix: prefix}
	to, err := flate.NewWriter(&p.out, flate.DefaultCompression)
	if err != nil {
		panic(err) // there is this level
	}
	p.to = to
	return p
}

// names divides the rows until each part fits into a name.
func (p *packer) names(rows Rows) (names []string) {
	name := p.name(rows)
	half := len(rows.Keys) / 2
	switch {
	case len(name) <= longest || len(rows.Keys) == 0:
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
		panic(err) // a buffer takes everything, and so does JSON with strings
	}
	return p.prefix + base64.RawURLEncoding.EncodeToString(p.out.Bytes())
}

// RowsOf returns the rows that a mark names. It is false if the mark names none, or not in a way that
// this version knows: then all rows of all tables are meant.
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

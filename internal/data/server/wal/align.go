package wal

import "slices"

// This file matches the columns of a decoded change to the table's current pg_attribute rows.
//
// A Relation message lists the columns in attnum order, but without the numbers. PostgreSQL never reuses an attnum, keeps the
// row of a dropped column, and adds new columns at the end. So the logged columns are a prefix of the current attributes, minus
// those that were already dropped or are not published.

// era says whether an attribute was last altered before or after a given change in the WAL.
type era byte

const (
	eraUnknown era = iota
	eraBefore
	eraAfter
)

// attribute is a current row of pg_attribute.
type attribute struct {
	name    string
	typ     uint32
	dropped bool
	// optional is set if the stream may omit the column, because it is generated or not in the publication's column list.
	optional bool
	altered  Alteration
	era      era
}

// canBe reports whether the attribute may be the logged column c.
func (a attribute) canBe(c RelColumn) bool {
	return a.era != eraBefore || !a.dropped && a.name == c.Name
}

// canBeMissing reports whether the attribute may have existed at the time of the change although it is not
// among the logged columns.
func (a attribute) canBeMissing(columns []RelColumn) bool {
	if a.era == eraBefore {
		return a.dropped || !slices.ContainsFunc(columns, func(c RelColumn) bool { return c.Name == a.name })
	}
	return a.optional || a.dropped && a.era == eraUnknown
}

// align returns the attribute for each logged column. It returns false unless exactly one assignment is possible.
func align(columns []RelColumn, attrs []attribute) ([]attribute, bool) {
	ways := alignments(columns, attrs)
	if ways[0][0] == 0 { // any column may have been generated or unpublished at that time
		attrs = slices.Clone(attrs)
		for i := range attrs {
			attrs[i].optional = true
		}
		ways = alignments(columns, attrs)
	}
	if ways[0][0] != 1 {
		return nil, false
	}
	out := make([]attribute, 0, len(columns))
	for i, a := range attrs {
		if c := len(out); c < len(columns) && a.canBe(columns[c]) && ways[i+1][c+1] > 0 {
			if a.laterMatchesBetter(columns[c], attrs[i+1:]) {
				return nil, false
			}
			out = append(out, a)
		}
	}
	return out, true
}

// laterMatchesBetter reports whether the attribute has neither the name nor the type of the column, while a
// later attribute has both.
func (a attribute) laterMatchesBetter(c RelColumn, later []attribute) bool {
	return !a.dropped && a.name != c.Name && a.typ != c.Type &&
		slices.ContainsFunc(later, func(o attribute) bool { return o.name == c.Name && o.typ == c.Type })
}

// alignments returns a table whose entry [a][c] counts the ways to assign attrs[a:] to columns[c:]. Counts are capped at two.
func alignments(columns []RelColumn, attrs []attribute) [][]byte {
	ways := make([][]byte, len(attrs)+1)
	for a := range ways {
		ways[a] = make([]byte, len(columns)+1)
	}
	ways[len(attrs)][len(columns)] = 1
	addedSince := true
	for a, attr := range slices.Backward(attrs) {
		if attr.canBeMissing(columns) {
			copy(ways[a], ways[a+1])
		}
		addedSince = addedSince && attr.era != eraBefore
		if addedSince {
			ways[a][len(columns)] = 1
		}
		for c, column := range columns {
			if attr.canBe(column) {
				ways[a][c] = min(ways[a][c]+ways[a+1][c+1], 2)
			}
		}
	}
	return ways
}

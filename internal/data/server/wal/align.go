package wal

import "slices"

// The log lists a table's columns in the order of their attribute numbers, but without the numbers.
// PostgreSQL never reuses a number, keeps an entry for a dropped column, and adds columns at the end. So
// the logged columns are the first attributes, less those that were dropped by then or are not sent.

// era says when an attribute was last altered, relative to a change in the log.
type era byte

const (
	eraUnknown era = iota
	eraBefore
	eraAfter
)

// attribute is a row of pg_attribute as it is now.
type attribute struct {
	name    string
	typ     uint32
	dropped bool
	// optional is set if the log may omit it: it is generated, or not in a column list.
	optional bool
	altered  Alteration
	era      era
}

// canBe reports whether the attribute may have been logged as that column.
func (a attribute) canBe(c RelColumn) bool {
	return a.era != eraBefore || !a.dropped && a.name == c.Name
}

// canLack reports whether the attribute may have existed without being among the columns.
func (a attribute) canLack(columns []RelColumn) bool {
	if a.era == eraBefore {
		return a.dropped || !slices.ContainsFunc(columns, func(c RelColumn) bool { return c.Name == a.name })
	}
	return a.optional || a.dropped && a.era == eraUnknown
}

// align returns the attribute of each logged column; false unless there is exactly one possibility.
func align(columns []RelColumn, attrs []attribute) ([]attribute, bool) {
	ways := alignments(columns, attrs)
	if ways[0][0] == 0 { // it may have been generated then, or outside a column list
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
			if a.yields(columns[c], attrs[i+1:]) {
				return nil, false
			}
			out = append(out, a)
		}
	}
	return out, true
}

// yields reports that the attribute has neither name nor type of the column, while a later one has both.
func (a attribute) yields(c RelColumn, later []attribute) bool {
	return !a.dropped && a.name != c.Name && a.typ != c.Type &&
		slices.ContainsFunc(later, func(o attribute) bool { return o.name == c.Name && o.typ == c.Type })
}

// alignments counts, up to two, the ways in which attrs[a:] can have been logged as columns[c:].
func alignments(columns []RelColumn, attrs []attribute) [][]byte {
	ways := make([][]byte, len(attrs)+1)
	for a := range ways {
		ways[a] = make([]byte, len(columns)+1)
	}
	ways[len(attrs)][len(columns)] = 1
	addedSince := true
	for a, attr := range slices.Backward(attrs) {
		if attr.canLack(columns) {
			copy(ways[a], ways[a+1])
		}
		if addedSince = addedSince && attr.era != eraBefore; addedSince {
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

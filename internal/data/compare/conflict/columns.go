package conflict

import (
	"bytes"
	"slices"

	"healer/internal/sql/keyset"
)

// Columns holds the contents of a row in a table whose conflicts are resolved by column.
type Columns struct {
	Names []string
	// Altered holds, for each column, the time of its last ALTER on any node. An older value may have a different meaning now.
	Altered []int64
	// Values holds the column values, as text, of each of the situation's versions; nil is NULL.
	Values [][][]byte
}

// Merged is a row assembled from the columns of several versions, which has to be written to the nodes.
type Merged struct {
	// Verdict names the last version as its Winner, although that node may also be among the Losers. Its stamp is one
	// microsecond after that version's. So the merged row wins against all versions that it was made from, loses against every
	// later write, and is the same whichever agent makes it.
	Verdict
	Values [][]byte
}

// MergeColumns gives each column the value from the last write that changed it. Other columns keep the value of the last
// version. A change may have been lost even if all nodes are equal.
//
// It returns false if the verdict of Decide applies instead: when the last version already has every change, when the row is
// deleted, or when the WAL does not show enough.
func (r Resolution) MergeColumns(s Situation, c Columns) (Merged, bool) {
	last, found := r.lastVersion(s)
	if !found {
		return Merged{}, false
	}
	changed, known := s.lastChanges(c)
	if !known {
		return Merged{}, false
	}
	with := func(i int) [][]byte {
		row := slices.Clone(c.Values[i])
		for at, value := range changed {
			row[at] = value
		}
		return row
	}
	m, by, open := Merged{Values: with(last)}, s.Versions[last].Stamp, r.Decide(s).Reason == SameWrite
	for i, v := range s.Versions {
		if open && v.Write() == by && !sameValues(with(i), m.Values) {
			return Merged{}, false
		}
		if !v.Present || !sameValues(c.Values[i], m.Values) {
			m.Losers = append(m.Losers, i)
		}
	}
	m.Winner, m.By, m.Reason = last, keyset.Stamp{At: by.At + 1, Author: by.Author}, ByColumn
	return m, open || slices.Contains(m.Losers, last)
}

// MayMerge reports whether the verdict for a row only picks the last update, so that a merge by column may still correct it.
func (r Resolution) MayMerge(s Situation) bool {
	_, found := r.lastVersion(s)
	return found
}

// lastVersion returns the index of the version from the last update, provided that the row is not deleted and its winner does
// not follow from an operator's choice or a primary's deposal.
func (r Resolution) lastVersion(s Situation) (last int, found bool) {
	if r.OrDefault() != LastUpdateWins || s.Duplicate || s.Touch.LostClash != nil {
		return 0, false
	}
	switch d := r.Decide(s); {
	case d.Reason == SameWrite: // an UPDATE is sent without unchanged TOAST values
		last = slices.IndexFunc(s.Versions, present)
		for _, i := range where(s.Versions, present) {
			if r.beats(s, i, last) {
				last = i
			}
		}
	case d.Winner < 0 || d.Reason == Chosen || d.Reason == KeptSide || d.Reason == ByPrimary || d.Reason.Assumed():
		return 0, false
	default:
		last = d.Winner
	}
	return last, s.Versions[last].known()
}

// lastChanges returns the value of each column whose last change is proved, by the column's position.
func (s Situation) lastChanges(c Columns) (changed map[int][]byte, known bool) {
	var since int64
	for _, v := range s.Versions {
		if v.Columns == nil || v.LogSince == 0 {
			return nil, false
		}
		since = max(since, v.LogSince, v.ColumnsSince)
	}
	changed = map[int][]byte{}
	wholes := s.wholeWrites(since)
	for at, name := range c.Names {
		// Ignore a change that is older than some node's retained WAL: a later change may exist that no WAL shows.
		change, found := s.lastChange(name)
		if !found || change.by.At < max(since, c.Altered[at]) {
			continue
		}
		switch counts, known := change.by.outlasts(wholes); {
		case !known:
			return nil, false
		case counts:
			changed[at] = change.Value
		}
	}
	return changed, true
}

// wholeWrites returns the last writes since the given time that may have changed any column. They include every write from an
// origin whose own WAL is not available.
func (s Situation) wholeWrites(since int64) (all []*rowWrite) {
	for _, v := range s.Versions {
		if w := v.Columns.whole; w != nil && w.At >= since {
			all = append(all, w)
		}
		for _, by := range v.Columns.had {
			if by.At >= since && !slices.Contains(s.Names, by.Author) {
				all = append(all, &rowWrite{Stamp: by})
			}
		}
	}
	return all
}

// outlasts reports whether the column change w was made after all of these whole-row writes. If w is later only by the clock,
// that is not known: w may have changed a different row with the same key. A node that got the row from a repair need not have
// seen the writes.
func (w *rowWrite) outlasts(wholes []*rowWrite) (counts, known bool) {
	known = true
	for _, whole := range wholes {
		switch {
		case covers(w.had, whole.Stamp), whole.At <= w.repaired && !whole.follows(w):
		case whole.follows(w), whole.After(w.Stamp):
			return false, true
		default:
			known = false
		}
	}
	return known, known
}

// lastChange returns the last change of a column: the latest by the clock, among those that no other change is proved to have
// followed.
func (s Situation) lastChange(column string) (last columnChange, found bool) {
	var all []columnChange
	for _, v := range s.Versions {
		if at := v.Columns.find(column); at >= 0 {
			all = append(all, v.Columns.changes[at])
		}
	}
	for _, c := range all {
		followed := slices.ContainsFunc(all, func(o columnChange) bool { return o.by != c.by && o.by.follows(c.by) })
		if !followed && (!found || c.by.After(last.by.Stamp)) {
			last, found = c, true
		}
	}
	return last, found
}

// Refused returns what to write when a constraint rejects the merged row: the last version. If no other node needs that
// version, it is written over itself, so that the WAL records the decision. Otherwise the rejected change would come back as
// soon as the constraint allowed it.
func (m Merged) Refused(s Situation, c Columns) Merged {
	d := s.keepVersion(m.Winner, ByPolicy)
	if len(d.Losers) == 0 {
		d.Losers = []int{m.Winner}
	}
	return Merged{Verdict: d, Values: c.Values[m.Winner]}
}

func sameValues(a, b [][]byte) bool {
	return slices.EqualFunc(a, b, func(x, y []byte) bool { return (x == nil) == (y == nil) && bytes.Equal(x, y) })
}

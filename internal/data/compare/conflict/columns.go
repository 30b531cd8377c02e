package conflict

import (
	"bytes"
	"slices"

	"healer/internal/data/keyset"
)

// Columns are the contents of a row in a table whose conflicts are settled by column.
type Columns struct {
	Names []string
	// Altered has, for each column, when it was last altered on any node. A value from before may mean something else now.
	Altered []int64
	// Values has the texts of each of the situation's versions; nil is NULL.
	Values [][][]byte
}

// Merged is a row that has to be written although it is not the last version.
type Merged struct {
	// Verdict has the last version as its Winner, which may be among the Losers too. Its stamp is just after that version's:
	// so it wins against all that it was made of, loses against every later write, and is the same whoever makes it.
	Verdict
	Values [][]byte
}

// MergeColumns gives each column the value of the last write that changed it; the others keep those of the last version.
// The nodes may be equal and yet have lost a change. It reports false where Decide has the last word: if the last version
// has every change, if the row is deleted, and if the logs do not show enough.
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

// MayMerge reports whether the verdict about a row is only that of the last update, which a merge may still correct.
func (r Resolution) MayMerge(s Situation) bool {
	_, found := r.lastVersion(s)
	return found
}

// lastVersion returns the version that the last update has left, if the row stays and nobody has chosen another one.
func (r Resolution) lastVersion(s Situation) (last int, found bool) {
	if r.OrDefault() != LastUpdateWins || s.Duplicate || s.Touch.LostClash != nil {
		return 0, false
	}
	switch d := r.Decide(s); {
	case d.Reason == SameWrite: // an UPDATE is sent without the TOAST values that it left alone
		last = slices.IndexFunc(s.Versions, present)
		for _, i := range where(s.Versions, present) {
			if r.beats(s, i, last) {
				last = i
			}
		}
	case d.Winner < 0 || d.Reason == Chosen || d.Reason == KeptSide || d.Reason.Assumed():
		return 0, false
	default:
		last = d.Winner
	}
	return last, s.Versions[last].known()
}

// lastChanges returns, by their places, the columns whose last change is proved, with its value.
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
		// A change that not every log reaches back to may have been followed by one that none shows.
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

// wholeWrites returns the last writes since a time that may have changed any column. These include all of authors whose own
// log is not there.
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

// outlasts reports whether a change was made after all these writes. That is not known if it is only later by the clock: it
// may then be a change of another row with the same key. A node that has got the row from a repair need not have had them.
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

// lastChange returns the latest of those changes of a column that no other has followed.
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

// Refused is what stands in place of a merged row that a constraint refuses: the last version. If no other node needs it, it
// is written over itself, so that the logs show the decision. Else the change would come back whenever the constraint allows.
func (m Merged) Refused(s Situation, c Columns) Merged {
	d := s.stands(m.Winner, ByPolicy)
	if len(d.Losers) == 0 {
		d.Losers = []int{m.Winner}
	}
	return Merged{Verdict: d, Values: c.Values[m.Winner]}
}

func sameValues(a, b [][]byte) bool {
	return slices.EqualFunc(a, b, func(x, y []byte) bool { return (x == nil) == (y == nil) && bytes.Equal(x, y) })
}

package conflict

import (
	"slices"

	"healer/internal/data/keyset"
)

// ColumnLog is what one node's WAL shows of the columns of a row. It is given the row's writes in the order of that WAL.
//
// Only the WAL of a write's own node shows which columns it has changed. An apply worker finds the row by its primary key
// and stores all values that it was sent, so there the old row is the subscriber's, and not the one that the client saw.
type ColumnLog struct {
	// had has the latest write of each author, without repairs. It is replaced and never changed, because writes keep it.
	had []keyset.Stamp
	// latest is the greatest commit timestamp.
	latest int64
	// repaired is the greatest one that a repair has borne. The row has come from that write, whatever the node had before.
	repaired int64
	// changes has the last change of each column that was made on the node itself.
	changes []columnChange
	// whole is the node's own last write that says nothing of single columns; nil if there is none.
	whole *rowWrite
}

// ColumnValue is the text of a column; nil is NULL.
type ColumnValue struct {
	Column string
	Value  []byte
}

// rowWrite is a write with those that its node had before.
type rowWrite struct {
	keyset.Stamp
	had []keyset.Stamp
	// repaired is, for a client's UPDATE, that of the log before it.
	repaired int64
	repair   bool
}

type columnChange struct {
	ColumnValue
	by *rowWrite
}

// Received notes a write that came from elsewhere.
func (l *ColumnLog) Received(by keyset.Stamp) {
	if l.latest = max(l.latest, by.At); !covers(l.had, by) {
		others := slices.DeleteFunc(slices.Clone(l.had), func(s keyset.Stamp) bool { return s.Author == by.Author })
		l.had = append(others, by) //nolint:gocritic // a copy on purpose
	}
}

// Updated notes an UPDATE of one of the node's clients, with the values that differ from those in the old row.
func (l *ColumnLog) Updated(by keyset.Stamp, changed []ColumnValue) {
	l.set(&rowWrite{Stamp: by, had: l.had, repaired: l.repaired}, changed)
	l.Received(by)
}

// Repaired notes that Healer has stored a row by a decision about all its columns, which no earlier change may undo.
func (l *ColumnLog) Repaired(by keyset.Stamp, row []ColumnValue) {
	l.set(&rowWrite{Stamp: by, had: l.had, repair: true}, row)
	l.Followed(by)
}

// Followed notes a repair that only follows the last writes. It changes no column: it may have been made without some node's log.
func (l *ColumnLog) Followed(by keyset.Stamp) {
	l.latest, l.repaired = max(l.latest, by.At), max(l.repaired, by.At)
}

// Replaced notes any other write of one of the node's clients: an INSERT, a DELETE, or an UPDATE without its old row.
func (l *ColumnLog) Replaced(by keyset.Stamp) {
	l.whole, l.changes = &rowWrite{Stamp: by, had: l.had}, nil
	l.Received(by)
}

func (l *ColumnLog) set(by *rowWrite, values []ColumnValue) {
	for _, v := range values {
		if at := l.find(v.Column); at >= 0 {
			l.changes[at] = columnChange{v, by}
		} else {
			l.changes = append(l.changes, columnChange{v, by})
		}
	}
}

func (l *ColumnLog) find(column string) int {
	return slices.IndexFunc(l.changes, func(c columnChange) bool { return c.Column == column })
}

// Clone returns a copy that later writes do not change. That of nil is the log of a row without a write.
func (l *ColumnLog) Clone() *ColumnLog {
	if l == nil {
		return &ColumnLog{}
	}
	c := *l
	c.changes = slices.Clone(l.changes)
	return &c
}

// Latest is the greatest commit timestamp among the writes.
func (l *ColumnLog) Latest() int64 { return l.latest }

// Size estimates the bytes that it takes.
func (l *ColumnLog) Size() int {
	const ofRow, ofChange = 256, 96
	size := ofRow
	for _, c := range l.changes {
		size += ofChange + len(c.Value)
	}
	return size
}

// covers reports whether a node that had these writes had that one: a link keeps the order of its author's writes.
func covers(had []keyset.Stamp, w keyset.Stamp) bool {
	return slices.ContainsFunc(had, func(s keyset.Stamp) bool { return s.Author == w.Author && s.At >= w.At })
}

// follows reports whether a write was made after another one. A repair bears the stamp of an earlier write, and need not
// reach every node. But it comes after a barrier, so whatever its node did not have was written later.
func (w *rowWrite) follows(o *rowWrite) bool {
	unseen := func(s keyset.Stamp) bool { return !covers(o.had, s) }
	switch {
	case !o.repair:
		return covers(w.had, o.Stamp)
	case w.repair:
		return slices.ContainsFunc(w.had, unseen)
	default:
		return unseen(w.Stamp)
	}
}

package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// ColumnLog records what one node's WAL shows about the individual columns of a row. Its methods must be called for the row's
// writes in WAL order.
//
// Only the WAL of a write's origin shows which columns the write changed. An apply worker finds the row by its primary key and
// stores all the values that it was sent, so the old row in a subscriber's WAL is the subscriber's, not the one that the
// client saw.
type ColumnLog struct {
	// had holds the latest write from each origin, not counting repairs. The slice is replaced and never modified, because
	// rowWrite values share it.
	had []keyset.Stamp
	// latest is the greatest commit timestamp.
	latest int64
	// repaired is the greatest commit timestamp of a repair. The row derives from the write with that timestamp, whatever the
	// node had before.
	repaired int64
	// changes has the last change of each column that was made on the node itself.
	changes []columnChange
	// whole is the node's last own write that does not show which columns it changed; nil if there is none.
	whole *rowWrite
}

// ColumnValue is the text of a column; nil is NULL.
type ColumnValue struct {
	Column string
	Value  []byte
}

// rowWrite is a write, together with the writes that its node had seen before it.
type rowWrite struct {
	keyset.Stamp
	had []keyset.Stamp
	// repaired is, for a client's UPDATE, the value of ColumnLog.repaired just before it.
	repaired int64
	repair   bool
}

type columnChange struct {
	ColumnValue
	by *rowWrite
}

// Received records a write that was replicated from another node.
func (l *ColumnLog) Received(by keyset.Stamp) {
	l.latest = max(l.latest, by.At)
	if !covers(l.had, by) {
		others := slices.DeleteFunc(slices.Clone(l.had), func(s keyset.Stamp) bool { return s.Author == by.Author })
		l.had = append(others, by) //nolint:gocritic // a copy on purpose
	}
}

// Updated records an UPDATE by one of the node's own clients. changed holds the values that differ from the old row.
func (l *ColumnLog) Updated(by keyset.Stamp, changed []ColumnValue) {
	l.set(&rowWrite{Stamp: by, had: l.had, repaired: l.repaired}, changed)
	l.Received(by)
}

// Repaired records a repair that decided all columns of the row. No earlier change may override it.
func (l *ColumnLog) Repaired(by keyset.Stamp, row []ColumnValue) {
	l.set(&rowWrite{Stamp: by, had: l.had, repair: true}, row)
	l.Followed(by)
}

// Followed records a repair that only copied the last known writes. It counts as changing no column, because it may have been
// made without the WAL of some node.
func (l *ColumnLog) Followed(by keyset.Stamp) {
	l.latest, l.repaired = max(l.latest, by.At), max(l.repaired, by.At)
}

// Replaced records any other write by one of the node's own clients: an INSERT, a DELETE, or an UPDATE that was logged without
// the old row.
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

// Clone returns a copy that later writes do not affect. For a nil receiver it returns an empty log.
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

// Size estimates the log's memory use in bytes.
func (l *ColumnLog) Size() int {
	const ofRow, ofChange = 256, 96
	size := ofRow
	for _, c := range l.changes {
		size += ofChange + len(c.Value)
	}
	return size
}

// covers reports whether a node that has seen the writes in had must also have seen w. Replication delivers the writes of one
// origin in order.
func covers(had []keyset.Stamp, w keyset.Stamp) bool {
	return slices.ContainsFunc(had, func(s keyset.Stamp) bool { return s.Author == w.Author && s.At >= w.At })
}

// follows reports whether w is proved to have been made after o. A repair carries the stamp of an earlier write, and may not
// reach every node. But it is made after all nodes have applied each other's commits, so any write that its node had not seen was
// made later.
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

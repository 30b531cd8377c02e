package conflict

import (
	"slices"

	"healer/internal/data/keyset"
)

// Version is a row on one node, or its absence there.
type Version struct {
	Present bool
	// Digest identifies the contents, Xmin the version on its server.
	Digest, Xmin string
	// Tuple is where the server has it.
	Tuple Tuple
	// Stamp is the last write of the row as far as Dating vouches for it, or what Absence says.
	Stamp   keyset.Stamp
	Dating  Dating
	Absence Absence
	// LogSince is a time from which the node's log has every change of the table; 0 if none is known.
	LogSince int64
	// Inserted is the last INSERT of the key in that log or, with Moved, the UPDATE that gave it to the row; zero if
	// the log has neither. Reinserted is set if the log shows that another row had the key before.
	Inserted          keyset.Stamp
	Moved, Reinserted bool
	// InsertsSince is, for a row without a key, a time from which that log has only INSERTs of its table; 0 if none is known.
	InsertsSince int64
	// Wrapped is set if the stamp is Unconfirmed only because transaction ids have wrapped around.
	Wrapped bool
	// Rewritten is set if the table was rewritten after the write, which may have converted values.
	// Partial is set if the write left TOAST values as they were.
	// Loaded is set if the node itself stored the row before it replicated the table.
	Rewritten, Partial, Loaded bool
	// RewrittenAt is the commit time of another node's transaction that has rewritten the table. It may also have written the row.
	RewrittenAt int64
	// Log is what the node's log shows of the order of the row's writes; nil if it shows nothing.
	Log *RowLog
	// Columns is what it shows of the row's columns from ColumnsSince on; nil unless the table is merged by column.
	Columns      *ColumnLog
	ColumnsSince int64
	// Sequence names the sequence of a key column if, on this node, it has passed the row's number. InSeries is set if the
	// number is also in its present residue class.
	Sequence string
	InSeries bool
	// Orphan is set if the node lacks a parent of the row, and no row there references it. See OverridesDeletion.
	Orphan bool
}

// Tuple names the table or partition that stores a version, and the transaction that stored it.
type Tuple struct{ Relation, XID uint32 }

// Dating says what the stamp of a row is worth. A commit timestamp is that of the transaction which
// stored the row: that may also be a table rewrite or a restore, or, once transaction ids have wrapped
// around, an unrelated one. All of these are later than the write.
type Dating uint8

const (
	// Exact is the stamp of the row's last real write.
	Exact Dating = iota
	// Unconfirmed is Exact if another node has the same stamp, which only replication can bring about.
	// Otherwise it is AtLatest.
	Unconfirmed
	// AtLatest means that the last write was no later. With touch.Unknown it may have been at any time.
	AtLatest
)

// Absence is what a node's log says of a row that the node lacks.
type Absence uint8

const (
	// Unexplained means that the log was not read, or has no change of the row.
	Unexplained Absence = iota
	// Logged means that the last change is a deletion, which the version's Stamp is of.
	Logged
	// Unlogged means that the last change is a write: the row went in a way that the log does not show.
	Unlogged
)

// Equal reports whether all nodes have the same row, or none has it.
func Equal(versions []Version) bool {
	return !slices.ContainsFunc(versions, versions[0].differs)
}

// Confirm makes those stamps exact that two nodes have.
func Confirm(versions []Version) {
	for i, v := range versions {
		for j, o := range versions {
			if i != j && v.Dating == Unconfirmed && o.Present && o.Dating != AtLatest && o.Stamp == v.Stamp && v.Stamp.Author != "" {
				versions[i].Dating = Exact
			}
		}
	}
}

// ConfirmNew makes the stamps of a row exact that is in a table which has just been made. If versions differ whose key a
// sequence may have given, they may be different rows, and no time decides between those.
func ConfirmNew(versions []Version) {
	if slices.ContainsFunc(versions, func(v Version) bool {
		return v.Sequence != "" && slices.ContainsFunc(versions, func(o Version) bool { return o.Present && o.differs(v) })
	}) {
		return
	}
	for i, v := range versions {
		if v.Dating == Unconfirmed {
			versions[i].Dating = Exact
		}
	}
}

// Dated reports whether the row exists, and it is known when it was written.
func (v Version) Dated() bool { return v.Present && v.Dating == Exact && v.Stamp.At != keyset.Unknown }

// Write is the row's last write; of an unknown time and author unless it is Dated.
func (v Version) Write() keyset.Stamp {
	if !v.Dated() {
		return keyset.Stamp{At: keyset.Unknown}
	}
	return v.Stamp
}

// Comparable reports whether it is known which came first: this version, or a write at that time.
func (v Version) Comparable(at int64) bool { return v.Dated() || v.before(at) }

// ChangedAfter reports whether the row is known to have been written or deleted after that time.
func (v Version) ChangedAfter(at int64) bool {
	return (v.Dated() || v.Absence == Logged) && v.Stamp.At > at
}

// before reports whether the row was last written before that time. An unknown time is not an old one.
func (v Version) before(at int64) bool { return v.Stamp.At != keyset.Unknown && v.Stamp.At < at }

// logs reports whether the node's log has every change from that time on.
func (v Version) logs(at int64) bool { return v.LogSince != 0 && v.LogSince <= at }

// known reports whether the row exists, with a known author and time.
func (v Version) known() bool { return v.Dated() && v.Stamp.Author != "" }

func (v Version) differs(o Version) bool { return v.Present != o.Present || v.Digest != o.Digest }

func present(v Version) bool { return v.Present }

func absent(v Version) bool { return !v.Present }

func where(versions []Version, is func(Version) bool) []int {
	var at []int
	for i, v := range versions {
		if is(v) {
			at = append(at, i)
		}
	}
	return at
}

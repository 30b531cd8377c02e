package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// Version is a row on one node, or its absence there.
type Version struct {
	Present bool
	// Digest identifies the row's contents. Xmin identifies the row version on its server.
	Digest, Xmin string
	// Tuple says where the server stores the row.
	Tuple Tuple
	// Stamp is the row's last write; Dating says how reliable it is. For a missing row, see Absence.
	Stamp   keyset.Stamp
	Dating  Dating
	Absence Absence
	// LogSince is the time from which the node's WAL contains every change to the table; 0 if it is unknown.
	LogSince int64
	// Inserted is the last INSERT of the key in that WAL or, if Moved is set, the UPDATE that gave the row this key. It is
	// zero if the WAL has neither. Reinserted is set if the WAL shows that another row had the key before.
	Inserted          keyset.Stamp
	Moved, Reinserted bool
	// InsertsSince is, for a table without a key, the time from which that WAL has only INSERTs for the table; 0 if it is unknown.
	InsertsSince int64
	// Wrapped is set if the stamp is Unconfirmed only because transaction ids have wrapped around.
	Wrapped bool
	// Rewritten is set if the table was rewritten after the write, which may have converted values. Partial is set if the write
	// left TOAST values unchanged. Loaded is set if a local transaction (not an apply worker) stored the row before the table's
	// indexes or subscriptions were created, as a restore or an initial load does.
	Rewritten, Partial, Loaded bool
	// RewrittenAt is set if the row was stored by replicated DDL that rewrote the table. It is the commit time of that
	// transaction, which may or may not have updated the row as well.
	RewrittenAt int64
	// Migrated is the commit time of the table's last rewrite, or of later DDL; 0 if there was none. Nodes with the same
	// time have run the same replicated DDL.
	Migrated int64
	// Log is what the node's WAL shows about the order of the row's writes; nil if it shows nothing.
	Log *RowLog
	// Columns is what that WAL shows about the row's columns since ColumnsSince; nil unless the table is merged by column.
	Columns      *ColumnLog
	ColumnsSince int64
	// Sequence names the sequence of a key column if, on this node, it has advanced past the row's number. InSeries is set if
	// the sequence can also have produced that number with its current increment and offset.
	Sequence string
	InSeries bool
	// Upserts is set if the node's apply workers do not stop at an INSERT whose key is in use. pglogical and Spock drop
	// it, or write it as an UPDATE. Repaired is set if the WAL shows a repair of the row since it got its key.
	Upserts, Repaired bool
	// Orphan is set if the node lacks a parent of the row, and no row there references it. See OverridesDeletion.
	Orphan bool
}

// Tuple names the table or partition that stores a version, and the transaction that stored it.
type Tuple struct{ Relation, XID uint32 }

// Dating says how reliable the stamp of a row is. A row's commit timestamp is that of the transaction that stored it. Instead
// of a real write, that may be a table rewrite, a restore or, after transaction ID wraparound, an unrelated transaction. All
// of these are later than the real write.
type Dating uint8

const (
	// Exact means that the stamp is that of the row's last real write.
	Exact Dating = iota
	// Unconfirmed becomes Exact if another node has the same stamp, which only replication can cause. Until then it counts as
	// AtLatest.
	Unconfirmed
	// AtLatest means that the stamp is only an upper bound for the last write. If the time is keyset.Unknown, there is no bound.
	AtLatest
)

// Absence is what a node's WAL shows about a row that the node lacks.
type Absence uint8

const (
	// Unexplained means that the WAL was not read, or contains no change to the row.
	Unexplained Absence = iota
	// Logged means that the last change in the WAL is a deletion. The version's Stamp is that of the deletion.
	Logged
	// Unlogged means that the last change in the WAL is a write, so the row was removed in a way that the WAL does not show.
	Unlogged
)

// Equal reports whether all nodes have the same row, or none has it.
func Equal(versions []Version) bool {
	return !slices.ContainsFunc(versions, versions[0].differs)
}

// Confirm flags a stamp as exact if two nodes have it.
func Confirm(versions []Version) {
	for i, v := range versions {
		for j, o := range versions {
			if i != j && v.Dating == Unconfirmed && o.Present && o.Dating != AtLatest && o.Stamp == v.Stamp && v.Stamp.Author != "" {
				versions[i].Dating = Exact
			}
		}
	}
}

// ConfirmNew flags the stamps of a row in a newly created table as exact. It does nothing if the versions differ and their key
// may come from a sequence: they may then be different rows, between which timestamps must not decide.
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

// Write returns the stamp of the row's last write. Time and origin are unknown unless the version is Dated.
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

// before reports whether the row is known to have been last written before that time. It is false if the time is unknown.
func (v Version) before(at int64) bool { return v.Stamp.At != keyset.Unknown && v.Stamp.At < at }

// walSince reports whether the node's WAL contains every change from that time on.
func (v Version) walSince(at int64) bool { return v.LogSince != 0 && v.LogSince <= at }

// known reports whether the row exists, and the origin and time of its last write are known.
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

package conflict

import "healer/internal/data/keyset"

// Meeting is what becomes of a change of a gap that finds a row on the laggard.
type Meeting uint8

const (
	// Follows is no conflict: the change was made on top of the row.
	Follows Meeting = iota
	// Overwrites is a conflict that the change wins.
	Overwrites
	// Yields is one that the row wins.
	Yields
	// Stops is a conflict under the policy Stop.
	Stops
)

// Meets decides between a change of a gap and the laggard's row.
//
// Only a write that is shown to be one holds a change back. Over a row of an unknown time the change is
// applied, as PostgreSQL itself would have done. If that row was later after all, it has reached the source,
// and the comparison brings it back. A row without any commit timestamp is the usual one in a table that is
// seldom written, and no conflict for an UPDATE or DELETE.
func (r Resolution) Meets(insert bool, change keyset.Stamp, row Version) (Meeting, Reason) {
	timeless := row.Stamp.At == keyset.Unknown && row.Dating == Exact
	older := timeless || row.before(change.At) || row.Dated() && change.After(row.Stamp)
	// A promoted standby may give out a key a second time, so an INSERT does not follow from its author's earlier row.
	again := insert && row.Dated() && row.Stamp.At < change.At
	switch {
	case row.Write().Author == change.Author && !again, !insert && older:
		return Follows, ""
	case r == Stop && !timeless:
		return Stops, ByPolicy
	case !row.Comparable(change.At):
		return Overwrites, TimeUnknown
	case r.overwrites(insert, change, row):
		return Overwrites, ByPolicy
	default:
		return Yields, ByPolicy
	}
}

// overwrites applies the policy to a conflict. A row that is only known to be older yields.
func (r Resolution) overwrites(insert bool, change keyset.Stamp, row Version) bool {
	switch {
	case !row.Dated(), r == ApplyRemote, r == FirstUpdateWins && !insert:
		return true
	case r == KeepLocal:
		return false
	default:
		return r.claimOf(0, change).beats(r.claimOf(0, row.Stamp))
	}
}

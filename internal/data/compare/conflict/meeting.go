package conflict

import "healer/internal/sql/keyset"

// Meeting is the outcome when a replayed change finds an existing row on the target.
type Meeting uint8

const (
	// Follows means that there is no conflict: the change was made on top of that row.
	Follows Meeting = iota
	// Overwrites is a conflict that the change wins.
	Overwrites
	// Yields is a conflict that the existing row wins.
	Yields
	// Stops is a conflict under the policy Stop.
	Stops
)

// Meets decides between a replayed change and the row that the target already has.
//
// A change is skipped only if the row's stamp is known to be that of a real write. If the row's time is unknown, the change is
// applied, as PostgreSQL itself would do. Should that row have been the later one after all, it has also reached the source,
// and the comparison restores it from there. Rows without any commit timestamp are normal in a table that is rarely written,
// and do not conflict with an UPDATE or DELETE.
func (r Resolution) Meets(insert bool, change keyset.Stamp, row Version) (Meeting, Reason) {
	timeless := row.Stamp.At == keyset.Unknown && row.Dating == Exact
	older := timeless || row.before(change.At) || row.Dated() && change.After(row.Stamp)
	// A promoted standby may use a key a second time, so an INSERT is not a successor of an earlier row from the same origin.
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

// overwrites reports whether the change wins the conflict under the policy. It always wins against a row whose exact time is
// unknown.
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

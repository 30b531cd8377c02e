package conflict

import "healer/internal/data/keyset"

// Resolution decides between two writes of one row that were made without knowledge of
// each other. A change of F conflicts on T
//   - as an INSERT with a row that another node wrote last: F had no such row;
//   - as an UPDATE or DELETE with a row that another node wrote later (with equal commit
//     timestamps, a node with a greater name): F had not received that write. A row that
//     another node wrote earlier is no conflict: F has overwritten it;
//   - as an UPDATE with a row that does not exist.
//
// The DELETE of a row that does not exist is counted too, but both sides agree. decide
// applies the same policies to what differs after the gap has been applied.
type Resolution string

// The resolutions.
const (
	// LastUpdateWins keeps the write with the later commit timestamp, and if they are
	// equal, that of the node with the greater name. It is the default, also for "".
	LastUpdateWins Resolution = "last_update_wins"
	// ApplyRemote prefers the lost node's writes, except to a survivor's write that was
	// made over them.
	ApplyRemote Resolution = "apply_remote"
	// KeepLocal prefers the survivors' writes to the lost node's.
	KeepLocal Resolution = "keep_local"
	// FirstUpdateWins keeps the write with the earlier commit timestamp, except to a
	// survivor's write that was made over it.
	FirstUpdateWins Resolution = "first_update_wins"
	// Stop resolves nothing. A conflict is a permanent Fault "conflict_stopped", before
	// its transaction is committed, and so is a difference that remains in the end.
	Stop Resolution = "stop"
)

// OrDefault is the resolution that counts.
func (r Resolution) OrDefault() Resolution {
	if r == "" {
		return LastUpdateWins
	}
	return r
}

// Wins reports whether F's write wins against another row with the same unique value.
func (r Resolution) Wins(write, other keyset.Stamp) bool {
	switch r.OrDefault() {
	case ApplyRemote:
		return true
	case KeepLocal:
		return other.At == keyset.Unknown
	case FirstUpdateWins:
		return other.At == keyset.Unknown || other.Author == write.Author || other.After(write)
	default:
		return other.At == keyset.Unknown || other.Author == write.Author || write.After(other)
	}
}

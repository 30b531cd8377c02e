package conflict

import "cmp"

// Resolution is the policy that decides between two writes of one row that were made without knowledge of each other. A change
// that is replayed from a lost origin conflicts on the target in these cases:
//   - An INSERT finds a row that another node wrote last: the origin had no such row.
//   - An UPDATE or DELETE finds a row that another node wrote later (or, with equal commit timestamps, a node with a greater
//     name): the origin had not received that write. A row that another node wrote earlier is no conflict, because the origin
//     has overwritten it.
//   - An UPDATE finds no row.
//
// A DELETE that finds no row is counted too, although both sides agree. Decide applies the same policies to rows that still
// differ after the gap has been replayed.
type Resolution string

// The resolutions.
const (
	// LastUpdateWins keeps the write with the later commit timestamp, and if they are
	// equal, that of the node with the greater name. It is the default, also for "".
	LastUpdateWins Resolution = "last_update_wins"
	// ApplyRemote prefers the lost node's writes, unless a survivor has written on top of them.
	ApplyRemote Resolution = "apply_remote"
	// KeepLocal prefers the survivors' writes to the lost node's.
	KeepLocal Resolution = "keep_local"
	// FirstUpdateWins keeps the write with the earlier commit timestamp, unless a survivor has written on top of it.
	FirstUpdateWins Resolution = "first_update_wins"
	// Stop resolves nothing. A conflict raises the permanent Fault "conflict_stopped" before its transaction is committed, and
	// so does a row that still differs after the replay.
	Stop Resolution = "stop"
)

// OrDefault returns r, or LastUpdateWins if r is empty.
func (r Resolution) OrDefault() Resolution {
	return cmp.Or(r, LastUpdateWins)
}

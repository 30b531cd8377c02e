package topology

import "time"

// Milestone relates a server's WAL to its clock: every transaction that it commits after the time At lies after LSN.
type Milestone struct {
	LSN LSN
	At  time.Time
}

// Trail describes how much WAL a node retains, and through which slots.
type Trail struct {
	// Slots are all slots of the database. Readable are Healer's slots that can be copied in order to decode
	// the WAL, oldest position first.
	Slots, Readable []Slot
	// Marked is the milestone that is recorded on the server; zero if there is none. Now is the current WAL position and time,
	// which no slot has passed.
	Marked, Now Milestone
	// StartedAt is the server's Identity.StartedAt.
	StartedAt int64
	// KeepBytes is max_slot_wal_keep_size, negative if there is no limit.
	KeepBytes int64
	// Room is set if there are enough free slots for the history slot and one copy of it, beyond those that a
	// recovery may need.
	Room bool
	// Unshared are the recovery and history slots that are not failover slots yet, so the node's standbys do
	// not synchronize them.
	Unshared []string
	// Limit is how far the history slot can be advanced without waiting for a standby; 0 if it is not a failover slot.
	Limit LSN
	// Replayed is the LSN at which the server finished recovery, for example at a promotion; 0 if it started without recovery.
	Replayed LSN
	// Oldest is the ID of the oldest open transaction that has written; 0 if there is none.
	Oldest uint32
}

// Standbys is the replication progress of a node's physical standbys.
type Standbys struct {
	// End is the node's own flush LSN. Flushed is that of the standby furthest behind, or 0 if the node has no standby.
	End, Flushed LSN
}

// FindingHistoryRoom is the code of the finding that a server has too few slots or walsenders for its history.
const FindingHistoryRoom = "history_room"

package topology

import "time"

// Milestone ties a server's log to its clock: whatever it commits after At lies after LSN.
type Milestone struct {
	LSN LSN
	At  time.Time
}

// Trail is what a node keeps of its log.
type Trail struct {
	// Slots are all of the database. Readable are those of Healer's through a copy of which the log can be
	// read, the one that reaches back furthest first.
	Slots, Readable []Slot
	// Marked is what the history mark says, zero without one. Now is the present, which no slot has passed.
	Marked, Now Milestone
	// StartedAt is that of the server's Identity.
	StartedAt int64
	// KeepBytes is max_slot_wal_keep_size, negative if there is no limit.
	KeepBytes int64
	// Room is set if the history slot and a reader of it take no slot that a recovery may need.
	Room bool
	// Unshared are the recovery and history slots that the node's standbys could synchronize if they were
	// failover slots.
	Unshared []string
	// Limit is how far the history slot can be moved without waiting for a standby; 0 if it is no failover slot.
	Limit LSN
	// Replayed is where the server ended its recovery, as at a promotion; 0 if it started without one.
	Replayed LSN
	// Oldest is the ID of the oldest open transaction that has written; 0 if there is none.
	Oldest uint32
}

// Standbys is how far the physical standbys of a node are.
type Standbys struct {
	// End is the node's own flushed position, Flushed that of the standby furthest behind: 0 if it has none.
	End, Flushed LSN
}

// FindingHistoryRoom is the code of the finding that a server has too few slots or walsenders for its history.
const FindingHistoryRoom = "history_room"

// Package walbudget says how much WAL the replication slots of a server may retain. They all retain the same files, so they
// share one budget.
package walbudget

// least is the lowest budget. If the disk is full for another reason, dropping a slot that retains so little would not help.
const least = 64 << 20

// Of returns the budget on a disk with free bytes left, beside those that slots retain already. A fifth of their sum is kept free.
// WAL is removed only at the next checkpoint, and a busy server may write two more checkpoints' worth, so the reserve is at
// least three times max_wal_size, but no more than half of the space.
func Of(free, retained, maxWAL int64) int64 {
	room := free + retained
	return max(room-max(room/5, min(3*maxWAL, room/2)), least)
}

package conflict

import "healer/internal/data/keyset"

// Obstacle says why a transaction that a deposed primary had not sent is left out; it is empty if nothing is against it.
type Obstacle string

// The obstacles.
const (
	OneWriter     Obstacle = "only the primary may write"
	Unexplored    Obstacle = "no history shows what was written since"
	TooLarge      Obstacle = "it would hold up the primary's clients"
	Truncates     Obstacle = "it truncates a table"
	OtherShape    Obstacle = "a table of it is not the same on the primary"
	WrittenSince  Obstacle = "a row of it was written since"
	Unconstrained Obstacle = "a deferrable constraint would not be checked"
	Refused       Obstacle = "the primary refuses it"
)

// The most that one such transaction may change. Its rows stay locked on the primary until it commits.
const (
	mostTailChanges = 5000
	mostTailBytes   = 16 << 20
)

// Tail decides which of the transactions that a deposed primary had not sent still count. They are judged in the order of
// their commits, and the first obstacle leaves out all the rest: no log shows what a transaction has read.
type Tail struct {
	// Node is the deposed primary.
	Node string
	// Since is the commit timestamp of the earliest write that Node may not have had when it was deposed.
	Since int64
}

// TailTransaction is what is known of one of them.
type TailTransaction struct {
	Changes, Bytes int
	Truncates      bool
	// Altered is the latest time at which one of its tables was altered on the primary.
	Altered int64
	// Rows has each of its rows once.
	Rows []TailRow
}

// TailRow is a row that a transaction writes.
type TailRow struct {
	// Existed is set if the transaction found the row, and did not make it.
	Existed bool
	// Now is the row on the primary, with its bare commit timestamp: a rewrite of the table counts as a write.
	Now Version
}

// Judge returns what is against the transaction. That stays so whatever else becomes known of it.
func (t Tail) Judge(tx TailTransaction) Obstacle {
	switch {
	case tx.Truncates:
		return Truncates
	case tx.Changes > mostTailChanges || tx.Bytes > mostTailBytes:
		return TooLarge
	case tx.Altered >= t.Since:
		return OtherShape
	}
	for _, row := range tx.Rows {
		if row.Now.Present != row.Existed || row.Now.Present && t.unseen(row.Now.Stamp) {
			return WrittenSince
		}
	}
	return ""
}

// unseen reports whether the deposed primary may not have had a write. One without a timestamp is frozen, and so old.
func (t Tail) unseen(write keyset.Stamp) bool {
	return write.At != keyset.Unknown && write.Author != t.Node && write.At >= t.Since
}

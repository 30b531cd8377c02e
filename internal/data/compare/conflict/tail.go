package conflict

import "healer/internal/sql/keyset"

// Obstacle is the reason why an unsent transaction of a deposed primary is not applied; empty if it can be applied.
type Obstacle string

// The obstacles.
const (
	OneWriter      Obstacle = "only the primary may write"
	Unacknowledged Obstacle = "no client was told of them, since no quorum had confirmed them"
	Unexplored     Obstacle = "the retained WAL does not show what was written after the failover"
	TooLarge       Obstacle = "it is so large that it would block the primary's clients"
	Truncates      Obstacle = "it truncates a table"
	OtherShape     Obstacle = "one of its tables has a different definition on the primary"
	WrittenSince   Obstacle = "one of its rows was written again on another node"
	Unconstrained  Obstacle = "a deferrable constraint would not be checked"
	Refused        Obstacle = "it fails on the primary"
)

// The limits on the size of one such transaction. Its rows stay locked on the primary until it commits.
const (
	mostTailChanges = 5000
	mostTailBytes   = 16 << 20
)

// Tail decides which unsent transactions of a deposed primary can still be applied. They are judged in commit order. After the
// first obstacle all later ones are discarded too, because the WAL does not show what a transaction has read, and so what it
// depends on.
type Tail struct {
	// Node is the deposed primary.
	Node string
	// Since is the commit timestamp of the earliest write that Node may not have received when it was deposed.
	Since int64
}

// TailTransaction describes one unsent transaction.
type TailTransaction struct {
	Changes, Bytes int
	Truncates      bool
	// Altered is the latest time at which one of its tables was altered on the primary.
	Altered int64
	// Rows lists the rows that the transaction writes, each once.
	Rows []TailRow
}

// TailRow is a row that a transaction writes.
type TailRow struct {
	// Existed is set if the row existed before the transaction.
	Existed bool
	// Now is the row on the current primary. Its stamp is the raw commit timestamp, so a table rewrite counts as a write.
	Now Version
}

// Judge returns the obstacle to applying the transaction, if there is one. Further information about the transaction can never
// remove an obstacle.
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

// unseen reports whether the deposed primary may have missed a write. A row without a timestamp is frozen, and therefore old.
func (t Tail) unseen(write keyset.Stamp) bool {
	return write.At != keyset.Unknown && write.Author != t.Node && write.At >= t.Since
}

package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// Verdict is the decision about a row that differs.
type Verdict struct {
	// Winner is the index of the version to write, -1 if the row has to be deleted.
	Winner int
	// By is the stamp of the winning write or deletion.
	By keyset.Stamp
	// Losers are the indexes of the versions to replace, add or delete; none if it is undecided.
	Losers []int
	Reason Reason
	// Tally is set if the copies of a row without a key were counted across two histories that have diverged.
	Tally *Tally
}

// Reason says why a version wins, or why the winner is unknown.
type Reason string

// Reasons that are based on evidence or on an operator's choice.
const (
	// ByPolicy: the times of the writes are known, and the conflict policy prefers this one.
	ByPolicy Reason = "conflict_policy"
	// ByColumn: each column has the value of the last write that changed it.
	ByColumn Reason = "by_column"
	// ByDelta: a delta-apply column is corrected by the transactions that a node has missed or applied twice.
	ByDelta Reason = "delta_apply"
	// ByDeletion: the WAL shows a deletion that the policy prefers to every version.
	ByDeletion Reason = "logged_deletion"
	// NotReceived: nodes lack the row, and have not deleted it since it was written.
	NotReceived Reason = "not_received"
	// MoreComplete: the same write left different TOAST values on the nodes, and the winner has received the most changes.
	// Or replicated DDL has converted it on some nodes only, and the winner is its origin.
	MoreComplete Reason = "more_complete"
	// UniqueValue: the version has lost a unique value to another row.
	UniqueValue Reason = "unique_value"
	// OnlyChange: the nodes had the same row when they diverged, and the WAL of one side shows no change since.
	OnlyChange Reason = "changed_on_one_side"
	// Withdrawn: of two rows with one key, the node that wrote this one has deleted it or given it another key.
	Withdrawn Reason = "withdrawn"
	// InTheWay: the version blocks an apply worker that is bringing a later one.
	InTheWay Reason = "blocks_apply"
	// LeftOut: the version belongs to an unsent transaction of a deposed primary that was not applied; see Tail.
	LeftOut Reason = "left_out"
	// ByPrimary: the replaced version is not part of the history that the successive primaries have written.
	ByPrimary Reason = "primary_history"
	// Chosen: an operator has named the node.
	Chosen Reason = "operator"
	// KeptSide: two histories are incompatible in this row or in one that it depends on, and an operator has chosen between them.
	KeptSide Reason = "kept_side"
	// Undone: an operator has asked for a saved version.
	Undone Reason = "undo"
)

// Reasons that are assumptions. Only an operator's repair acts on them.
const (
	// AssumedMissing: nothing shows whether the nodes that lack the row have deleted it.
	AssumedMissing Reason = "assumed_not_deleted"
	// AssumedChange is like OnlyChange, but the WAL does not go back far enough to prove it.
	AssumedChange Reason = "assumed_changed_on_one_side"
)

// Reasons why a row is undecided.
const (
	// TimeUnknown: it is not known which of two versions was written first.
	TimeUnknown Reason = "time_unknown"
	// DeletionUnknown: a node lacks the row, and no WAL shows why.
	DeletionUnknown Reason = "deletion_unknown"
	// SameWrite: the same write has different values on the nodes, for example after a migration that ran on only some of them.
	SameWrite Reason = "same_write"
	// SharedSequence: they are different rows that got the same number from a sequence; see SharedNumber.
	SharedSequence Reason = "shared_sequence"
	// SumUnknown: a delta-apply column differs, and the WAL does not show which transactions each node has missed.
	SumUnknown Reason = "sum_unknown"
)

// Undecided reports whether the reason means that the winner is unknown.
func (r Reason) Undecided() bool {
	return slices.Contains([]Reason{TimeUnknown, DeletionUnknown, SameWrite, SharedSequence, SumUnknown}, r)
}

// Dictated reports whether an operator or the history of the primaries has chosen the whole row.
func (r Reason) Dictated() bool {
	return slices.Contains([]Reason{Chosen, KeptSide, Undone, ByPrimary, LeftOut}, r)
}

// UnknownSum returns the verdict for a row with a delta-apply column that cannot be corrected.
func UnknownSum() Verdict { return undecided(SumUnknown) }

// Assumed reports whether the winner was chosen on an assumption.
func (r Reason) Assumed() bool { return r == AssumedMissing || r == AssumedChange }

func undecided(why Reason) Verdict {
	return Verdict{Winner: -1, By: keyset.Stamp{At: keyset.Unknown}, Reason: why}
}

// keepVersion returns the verdict that all nodes get version i.
func (s Situation) keepVersion(i int, why Reason) Verdict {
	return Verdict{Winner: i, By: s.Fork.writeOf(s.Versions[i]), Losers: where(s.Versions, s.Versions[i].differs), Reason: why}
}

// deleteRow returns the verdict that the row is deleted on all nodes, with the stamp by.
func (s Situation) deleteRow(by keyset.Stamp, why Reason) Verdict {
	return Verdict{Winner: -1, By: by, Losers: where(s.Versions, present), Reason: why}
}

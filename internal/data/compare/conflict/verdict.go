package conflict

import "healer/internal/data/keyset"

// Verdict is the decision about a row that differs.
type Verdict struct {
	// Winner is the index of the version to write, -1 if the row has to be deleted.
	Winner int
	// By is the write that won: its author and time.
	By keyset.Stamp
	// Losers are the indexes of the versions to replace, add or delete; none if it is undecided.
	Losers []int
	Reason Reason
	// Tally is set where the copies of a row without a key were merged.
	Tally *Tally
}

// Reason says why a version stands, or why that is not known.
type Reason string

// Reasons that rest on evidence, or on an operator's word.
const (
	// ByPolicy: the times of the writes are known, and the conflict policy prefers this one.
	ByPolicy Reason = "conflict_policy"
	// ByColumn: each column has the value of the last write that changed it.
	ByColumn Reason = "by_column"
	// ByDeletion: a log shows a deletion that the policy prefers to every version.
	ByDeletion Reason = "logged_deletion"
	// NotReceived: nodes lack the row, and have not deleted it since it was written.
	NotReceived Reason = "not_received"
	// MoreComplete: the same write left different TOAST values, and this node has received most.
	MoreComplete Reason = "more_complete"
	// UniqueValue: the version has lost a unique value to another row.
	UniqueValue Reason = "unique_value"
	// OnlyChange: the nodes had the same row when they parted, and the logs of one side show no change
	// since.
	OnlyChange Reason = "changed_on_one_side"
	// Withdrawn: of two rows with one key, the node that wrote this one has deleted it or given it another key.
	Withdrawn Reason = "withdrawn"
	// InTheWay: the version stops an apply worker, which brings a later one.
	InTheWay Reason = "blocks_apply"
	// LeftOut: a deposed primary had not sent the transaction, and it does not count; see Tail.
	LeftOut Reason = "left_out"
	// ByPrimary: the version is not of the history that the primaries have written.
	ByPrimary Reason = "primary_history"
	// Chosen: an operator has named the node.
	Chosen Reason = "operator"
	// KeptSide: two histories do not fit together in this row or one that it depends on, and an operator has
	// chosen between them.
	KeptSide Reason = "kept_side"
	// Undone: an operator has asked for a saved version.
	Undone Reason = "undo"
)

// Reasons that are assumptions. Only an operator's repair acts on them.
const (
	// AssumedMissing: nothing shows whether the nodes that lack the row have deleted it.
	AssumedMissing Reason = "assumed_not_deleted"
	// AssumedChange is OnlyChange without logs that reach back that far.
	AssumedChange Reason = "assumed_changed_on_one_side"
)

// Reasons why a row is undecided.
const (
	// TimeUnknown: a version may have been written before another one, or after it.
	TimeUnknown Reason = "time_unknown"
	// DeletionUnknown: a node lacks the row, and no log says why.
	DeletionUnknown Reason = "deletion_unknown"
	// SameWrite: the same write has left different values, as a migration does that only some nodes
	// have had.
	SameWrite Reason = "same_write"
	// SharedSequence: they are different rows, which have got one number from a sequence; see SharedNumber.
	SharedSequence Reason = "shared_sequence"
)

// Undecided reports whether no version is known to stand.
func (r Reason) Undecided() bool {
	return r == TimeUnknown || r == DeletionUnknown || r == SameWrite || r == SharedSequence
}

// Assumed reports whether a version stands only by an assumption.
func (r Reason) Assumed() bool { return r == AssumedMissing || r == AssumedChange }

func undecided(why Reason) Verdict {
	return Verdict{Winner: -1, By: keyset.Stamp{At: keyset.Unknown}, Reason: why}
}

// stands is the verdict for one version.
func (s Situation) stands(i int, why Reason) Verdict {
	return Verdict{Winner: i, By: s.Fork.writeOf(s.Versions[i]), Losers: where(s.Versions, s.Versions[i].differs), Reason: why}
}

// goes is the verdict for a deletion.
func (s Situation) goes(by keyset.Stamp, why Reason) Verdict {
	return Verdict{Winner: -1, By: by, Losers: where(s.Versions, present), Reason: why}
}

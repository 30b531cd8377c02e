package conflict

import "healer/internal/sql/keyset"

// Rival is the current state of one of two rows that have the same key or unique value.
type Rival struct {
	Version
	// Kept is set if an operator has chosen this row.
	Kept bool
	// Referrer names a table that has rows which reference this row; empty if there is none.
	Referrer string
	// Vanishes is set if no row would have this row's key any more if it lost.
	Vanishes bool
	// Shared is set if the two rows got their key from a sequence.
	Shared SharedNumber
}

// OneThing is the reason recorded for a saved row when two duplicates that describe the same thing are combined. It applies to
// the row that was removed, and to the child rows that now reference the other one.
const OneThing Reason = "merged"

// Deferred is the reason recorded for a row that a subscriber skips. The row remains on its provider, and the duplicate is
// resolved later.
const Deferred Reason = "deferred"

// Question is the reason why an operator has to choose between two rows.
type Question string

// The questions.
const (
	AskPolicy     Question = "policy"
	AskSequence   Question = "sequence"
	AskTime       Question = "time"
	AskReferenced Question = "referenced"
)

// holder is the last write of one of two rows with the same unique value.
type holder struct {
	keyset.Stamp
	// lost is set if the write is in the gap of a lost node, and replayed if it is being applied from there right now.
	lost, replayed bool
}

// keeps reports whether a keeps the value against b. It is the one rule for unique collisions, so that a replay, a
// comparison and the healing of a link choose the same row. Wins, Prefers and Duel tell it what each of them knows.
func (r Resolution) keeps(a, b holder) bool {
	if a.Author != "" && a.Author == b.Author {
		// A node uses a value again only after freeing it. A replay follows its WAL, which is surer than its clock.
		return a.replayed || a.After(b.Stamp)
	}
	of := func(h holder) claim { return r.claimOf(r.rankOf(h.Stamp, h.lost, false), h.Stamp) }
	return of(a).beats(of(b))
}

// Wins reports whether a replayed write wins against another row with the same unique value.
func (r Resolution) Wins(write, other keyset.Stamp) bool {
	return r.keeps(holder{Stamp: write, lost: true, replayed: true}, holder{Stamp: other})
}

// Prefers is Wins for a write that a comparison has found. s is the situation of its row.
func (r Resolution) Prefers(s Situation, write, other keyset.Stamp) bool {
	return r.keeps(holder{Stamp: write, lost: s.InGap(write)}, holder{Stamp: other, lost: s.InGap(other)})
}

// Duel decides which of two duplicate rows, written on live nodes, is kept. Each row is remote from the point of view of the
// other's node, so "the later write wins" is the only policy that gives the same result on both. The result does not depend on
// the order of a and b.
func (r Resolution) Duel(a, b Rival) (aWins bool, why Reason, ask Question) {
	why = ByPolicy
	switch {
	case a.Kept != b.Kept:
		aWins, why = a.Kept, Chosen
	case a.Shared.Sequence != "" || b.Shared.Sequence != "":
		return false, why, AskSequence
	case r == Stop:
		return false, why, AskPolicy
	case !a.later(b.Version) && !b.later(a.Version):
		return false, why, AskTime
	default:
		aWins = LastUpdateWins.keeps(holder{Stamp: a.Stamp}, holder{Stamp: b.Stamp})
	}
	loser := a
	if aWins {
		loser = b
	}
	// An operator's choice may give child rows another parent, but may not leave them without one.
	if loser.Referrer != "" && (why != Chosen || loser.Vanishes) {
		ask = AskReferenced
	}
	return aWins, why, ask
}

// later reports whether v is known to have been written after o.
func (v Version) later(o Version) bool {
	return v.Dated() && (o.before(v.Stamp.At) || o.Dated() && v.Stamp.After(o.Stamp))
}

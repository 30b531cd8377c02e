package conflict

// Rival is one of two rows with the same key or unique value, as it is now.
type Rival struct {
	Version
	// Kept is set if an operator has chosen this row.
	Kept bool
	// Referrer is a table with rows that reference it; empty if there is none.
	Referrer string
	// Vanishes is set if no row has its key once it has lost.
	Vanishes bool
	// Shared is set if the two have got their key from a sequence.
	Shared SharedNumber
}

// OneThing is why a row is saved that has given way to one that is the same thing, or has got that row for its parent.
const OneThing Reason = "merged"

// Deferred is why a row is left out that stays on its provider, and is decided later.
const Deferred Reason = "deferred"

// Question is why a person has to choose between two rows.
type Question string

// The questions.
const (
	AskPolicy     Question = "policy"
	AskSequence   Question = "sequence"
	AskTime       Question = "time"
	AskReferenced Question = "referenced"
)

// Duel decides between two rows that live nodes have written. Each is remote for the other's node, so the
// only policy that gives the same result on both is that the later write wins. The result does not depend
// on the order of a and b.
func (r Resolution) Duel(a, b Rival) (aWins bool, why Reason, ask Question) {
	switch why = ByPolicy; {
	case a.Kept != b.Kept:
		aWins, why = a.Kept, Chosen
	case a.Shared.Sequence != "" || b.Shared.Sequence != "":
		return false, why, AskSequence
	case r == Stop:
		return false, why, AskPolicy
	case a.later(b.Version):
		aWins = true
	case !b.later(a.Version):
		return false, why, AskTime
	}
	loser := a
	if aWins {
		loser = b
	}
	// An operator may give rows another parent, but not leave them without one.
	if loser.Referrer != "" && (why != Chosen || loser.Vanishes) {
		ask = AskReferenced
	}
	return aWins, why, ask
}

// later reports whether the version is known to be written after another.
func (v Version) later(o Version) bool {
	return v.Dated() && (o.before(v.Stamp.At) || o.Dated() && v.Stamp.After(o.Stamp))
}

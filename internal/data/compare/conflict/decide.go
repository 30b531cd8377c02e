package conflict

import (
	"slices"

	"healer/internal/data/keyset"
)

// Situation is all that a decision about one row depends on.
type Situation struct {
	// Versions are the row's versions on the nodes in Names.
	Versions []Version
	Names    []string
	// Touch is what the sources' logs have shown of the row during a recovery. Watched is set if they
	// were read from the beginning of the gap to a barrier, so that they have every deletion.
	Touch   *keyset.Row
	Watched bool
	// Lost are the lost nodes with the commit timestamps of their gaps.
	Lost map[string]keyset.Span
	// Sources are the survivors that had the gap before the others.
	Sources []string
	// Partings say up to when nodes had the same rows.
	Partings []Parting
	// Fork is set if the row has two histories. Lots then has, for a row without a key, each node's copies by the
	// transactions that stored them.
	Fork *Fork
	Lots [][]Version
	// Duplicate is set if live nodes have inserted different rows with this key.
	Duplicate bool
	// Strict leaves undecided what only an assumption would decide.
	Strict bool
	// Source is a node whose version stands in any case, Prefer one whose version stands where there is
	// no evidence.
	Source, Prefer string
	// Kept is set if Source follows from the choice of a side of the fork. If that is empty, the row goes.
	Kept bool
}

// Decide determines how a row that differs becomes equal. The result does not depend on the order of the
// nodes, so it is the same whichever agent decides.
//
// A write or a deletion wins only if its time is known, and every version that it replaces is either
// known to be older, or has a known time and loses by the policy. That a node lacks the row is no
// evidence of anything. A write that is proved to have followed another is the later one, whatever their
// times are. Different rows with one number of a sequence are undecided, also if a node is preferred.
func (r Resolution) Decide(s Situation) Verdict { return s.orChosen(r.weigh) }

// Settled reports whether the decision needs no time of a write or deletion from the nodes' logs. See also Disputed.
func (r Resolution) Settled(s Situation) bool {
	undated := slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Present && !v.Dated() })
	switch d := r.onEvidence(s); {
	case s.Source != "":
		return true
	case d.Reason.Undecided(), undated && r.OrDefault() != LastUpdateWins: // an older write may win
		return false
	default:
		return d.Winner < 0 || !slices.ContainsFunc(s.Versions, absent)
	}
}

// orChosen applies what the operator has said to a decision.
func (s Situation) orChosen(weigh func(Situation) Verdict) Verdict {
	switch at := slices.Index(s.Names, s.Source); {
	case at >= 0 && s.Kept:
		return s.chosen(at, KeptSide)
	case at >= 0:
		return s.chosen(at, Chosen)
	case s.Kept:
		return s.goes(keyset.Stamp{At: s.afterAll()}, KeptSide)
	}
	if d, found := s.afterDeposal(); found {
		return d
	}
	if _, shared := s.SharedNumber(); shared && !s.Duplicate { // link healing has asked about its duplicates
		return undecided(SharedSequence)
	}
	d := weigh(s)
	switch at := slices.Index(s.Names, s.Prefer); {
	case at >= 0 && (d.Reason.Undecided() || d.Reason.Assumed() && s.Fork == nil): // else one side would lose all its new rows
		return s.chosen(at, Chosen)
	case !s.Strict || !d.Reason.Assumed():
		return d
	case slices.ContainsFunc(s.Versions, absent):
		return undecided(DeletionUnknown)
	default:
		return undecided(TimeUnknown)
	}
}

// chosen lets one node's version win, or the absence of the row there.
func (s Situation) chosen(at int, why Reason) Verdict {
	if s.Versions[at].Present {
		return s.stands(at, why)
	}
	return s.goes(keyset.Stamp{At: s.afterAll(), Author: s.Names[at]}, why)
}

// afterAll is a time just after the last known write among the versions.
func (s Situation) afterAll() (at int64) {
	for _, v := range s.Versions {
		at = max(at, v.Write().At)
	}
	return at + 1
}

// weigh decides by the times of writes and deletions, and then by when the nodes parted.
func (r Resolution) weigh(s Situation) Verdict {
	d := r.onEvidence(s)
	if s.Fork != nil && s.Fork.Merged.IsZero() {
		return s.forked(d)
	}
	if d.Winner < 0 && !d.Reason.Undecided() {
		return d
	}
	if gone, ok := s.deletedApart(); ok {
		return gone
	}
	if d.Reason == TimeUnknown {
		return s.writtenApart()
	}
	return d
}

func (r Resolution) onEvidence(s Situation) Verdict {
	// A write that has lost its unique value to another row loses against all others.
	standing := where(s.Versions, func(v Version) bool { return v.Present && !s.Touch.Beaten(v.Write()) })
	if len(standing) == 0 {
		return s.goes(s.Touch.LostClash.To, UniqueValue)
	}
	best := standing[0]
	for _, i := range standing[1:] {
		if r.beats(s, i, best) {
			best = i
		}
	}
	winner := s.Versions[best]
	deletion, deleted := r.deletion(s)
	if deleted = deleted && (!winner.Dated() || deletion.beats(r.claim(s, best)) || s.wentWithParent(winner, deletion.Stamp)); deleted {
		winner = Version{Stamp: deletion.Stamp}
	} else {
		winner.Stamp = winner.Write()
	}
	rivals := slices.DeleteFunc(standing, func(i int) bool { return !winner.differs(s.Versions[i]) })
	if slices.ContainsFunc(rivals, func(i int) bool { return !s.Versions[i].Comparable(winner.Stamp.At) }) {
		return undecided(TimeUnknown)
	}
	if deleted {
		return s.goes(deletion.Stamp, ByDeletion)
	}
	why := s.why(best, rivals)
	if why.Undecided() {
		return undecided(why)
	}
	return s.stands(best, why)
}

// OverridesDeletion reports whether a version stands although a log shows a deletion of the row. The caller then has to
// find out whether it is an Orphan.
func (r Resolution) OverridesDeletion(s Situation) bool {
	_, deleted := r.deletion(s)
	return deleted && r.Decide(s).Winner >= 0
}

// wentWithParent reports whether a deletion stands against a later update, because the row's parent is gone too. To
// keep the row would break a foreign key that PostgreSQL alone, which applies every deletion, would have left whole.
func (s Situation) wentWithParent(winner Version, deletion keyset.Stamp) bool {
	return !winner.Inserted.After(deletion) && !slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Present && !v.Orphan })
}

// deletion returns the strongest deletion that a log shows, if a node lacks the row.
func (r Resolution) deletion(s Situation) (best claim, found bool) {
	consider := func(by keyset.Stamp) {
		switch at := slices.Index(s.Names, by.Author); {
		case at < 0:
		case s.Duplicate && s.Versions[at].Present:
			return // that node has deleted one of the two rows, and got the other afterwards
		case s.Versions[at].Stamp == by && s.deletedOwnRow(at):
			return
		}
		c := r.inOrder(s, r.claimOf(r.rank(s, by, slices.Contains(s.Touch.Holders, by.Author)), by))
		if !found || c.beats(best) {
			best, found = c, true
		}
	}
	for _, v := range s.Versions {
		if !v.Present && s.Touch.Tombstone != nil {
			consider(*s.Touch.Tombstone)
		}
		if v.Absence == Logged && !s.Touch.Beaten(v.Stamp) { // a change of the key that has lost deletes nothing
			consider(v.Stamp)
		}
	}
	return best, found
}

// why returns the weakest of the reasons for which the best version replaces the others.
func (s Situation) why(best int, rivals []int) Reason {
	var all []Reason
	for _, i := range rivals {
		all = append(all, s.replaces(best, i))
	}
	for _, i := range where(s.Versions, absent) {
		all = append(all, s.restores(best, i))
	}
	for _, why := range []Reason{SameWrite, DeletionUnknown, AssumedMissing, MoreComplete, ByPolicy, NotReceived} {
		if slices.Contains(all, why) {
			return why
		}
	}
	return UniqueValue
}

// replaces says why the best version may replace another one.
func (s Situation) replaces(best, i int) Reason {
	switch a, b := s.Versions[best], s.Versions[i]; {
	case a.Write() != b.Write():
		return ByPolicy
	case s.received(best) == s.received(i), a.Rewritten != b.Rewritten && !a.Partial && !b.Partial:
		return SameWrite
	default:
		return MoreComplete
	}
}

// restores says why the best version may be put on a node that lacks the row.
func (s Situation) restores(best, i int) Reason {
	switch row, lack := s.Versions[best], s.Versions[i]; {
	case lack.Absence == Unlogged:
		return DeletionUnknown
	case lack.Absence == Logged:
		return ByPolicy
	case row.Dated() && lack.logs(row.Stamp.At), slices.Contains(s.Touch.Taken, s.Names[i]), s.newSinceParting(row, lack):
		return NotReceived
	case s.had(i, row.Write()), !row.Dated() && slices.Contains(s.Sources, s.Names[i]): // the gap may have deleted it
		return DeletionUnknown
	case s.Watched && (row.Dated() || len(s.Touch.Holders) > 0):
		return NotReceived
	default:
		return AssumedMissing
	}
}

// had reports whether a survivor must have had a write of a gap, and nothing explains why it lacks the
// row now: either the gap inserted the row, or the survivor is a source whose log has the write.
func (s Situation) had(i int, write keyset.Stamp) bool {
	return s.InGap(write) && s.Touch.Tombstone == nil && s.Touch.LostClash == nil &&
		(s.Touch.Inserted || slices.Contains(s.Touch.Holders, s.Names[i]))
}

// InGap reports whether a write is one of a lost node's gap.
func (s Situation) InGap(write keyset.Stamp) bool {
	gap, lost := s.Lost[write.Author]
	return lost && write.At >= gap.First && write.At <= gap.Last
}

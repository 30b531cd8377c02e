package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// Situation holds all the inputs to the decision about one row.
type Situation struct {
	// Versions are the row's versions on the nodes in Names.
	Versions []Version
	Names    []string
	// Touch is what the sources' WAL showed about the row during a recovery. Watched is set if that WAL was read from the start
	// of the gap until all survivors had applied each other's commits, so that Touch includes every deletion.
	Touch   *keyset.Row
	Watched bool
	// Lost holds, for each lost node, the range of commit timestamps in its gap.
	Lost map[string]keyset.Span
	// Sources are the survivors that had the gap before the others.
	Sources []string
	// Partings say up to what time certain nodes had the same rows.
	Partings []Parting
	// Fork is set if the row has two histories that have diverged: the returned node's and the survivors'. For a row without a
	// key, Lots then holds each node's copies, grouped by the transaction that stored them.
	Fork *Fork
	Lots [][]Version
	// Duplicate is set if live nodes have inserted different rows with this key.
	Duplicate bool
	// SumsDiffer is set if the versions differ in a delta-apply column that cannot be corrected.
	SumsDiffer bool
	// Strict leaves a row undecided if deciding it would take an assumption.
	Strict bool
	// Source names a node whose version always wins. Prefer names a node whose version wins when there is no evidence.
	Source, Prefer string
	// Successor names a node that has the history of a deposed primary's successors; see afterDeposal.
	Successor string
	// Kept is set if Source results from an operator's choice of one side of the fork. If Source is then empty, the row is
	// deleted.
	Kept bool
}

// Decide chooses the version that all nodes get for a row that differs. The result does not depend on the order of the nodes,
// so every agent reaches the same verdict.
//
// A write or deletion wins only if its time is known, and if every version that it replaces is either known to be older or has
// a known time and loses under the policy. That a node lacks the row is not evidence by itself. A write that is proved to have
// followed another is the later one, whatever the timestamps say. Different rows that got the same number from a sequence stay
// undecided, even if Prefer is set.
func (r Resolution) Decide(s Situation) Verdict { return s.orChosen(r.decideByHistory) }

// Settled reports whether the row can be decided without looking up the time of a write or deletion in the nodes' WAL. See
// also Disputed.
func (r Resolution) Settled(s Situation) bool {
	undated := slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Present && !v.Dated() })
	switch d := r.onEvidence(s); {
	case s.dictated():
		return true
	case d.Reason.Undecided(), undated && r.OrDefault() != LastUpdateWins: // an older write may win
		return false
	default:
		return d.Winner < 0 || !slices.ContainsFunc(s.Versions, absent)
	}
}

// dictated reports whether a named node's version wins, so that no evidence is needed.
func (s Situation) dictated() bool { return s.Source != "" || s.Successor != "" }

// orChosen returns the verdict of decide, unless an operator's choice, a primary's deposal or the Strict option overrides it.
func (s Situation) orChosen(decide func(Situation) Verdict) Verdict {
	switch at := slices.Index(s.Names, s.Source); {
	case at >= 0 && s.Kept:
		return s.chosen(at, KeptSide)
	case at >= 0:
		return s.chosen(at, Chosen)
	case s.Kept:
		return s.deleteRow(keyset.Stamp{At: s.afterLastWrite()}, KeptSide)
	}
	if d, found := s.afterDeposal(); found {
		return d
	}
	if _, shared := s.SharedNumber(); shared && !s.Duplicate { // link healing has already asked about a Duplicate
		return undecided(SharedSequence)
	}
	d := decide(s)
	if deleted := d.Winner < 0 && !d.Reason.Undecided(); s.SumsDiffer && !deleted {
		d = UnknownSum()
	}
	switch at := slices.Index(s.Names, s.Prefer); {
	case at >= 0 && (d.Reason.Undecided() || d.Reason.Assumed() && s.Fork == nil): // of two histories, one would lose all its new rows
		return s.chosen(at, Chosen)
	case !s.Strict || !d.Reason.Assumed():
		return d
	case slices.ContainsFunc(s.Versions, absent):
		return undecided(DeletionUnknown)
	default:
		return undecided(TimeUnknown)
	}
}

// chosen returns the verdict that all nodes follow the node at index at: they get its version, or delete the row if it has none.
func (s Situation) chosen(at int, why Reason) Verdict {
	if s.Versions[at].Present {
		return s.keepVersion(at, why)
	}
	return s.deleteRow(keyset.Stamp{At: s.afterLastWrite(), Author: s.Names[at]}, why)
}

// afterLastWrite returns a time just after the last known write of any version.
func (s Situation) afterLastWrite() (at int64) {
	for _, v := range s.Versions {
		at = max(at, v.Write().At)
	}
	return at + 1
}

// decideByHistory decides by the times of writes and deletions, and then by what is known about when the nodes diverged.
func (r Resolution) decideByHistory(s Situation) Verdict {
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
	// A version that has lost its unique value to another row loses against all other versions.
	standing := where(s.Versions, func(v Version) bool { return v.Present && !s.Touch.Beaten(v.Write()) })
	if len(standing) == 0 {
		return s.deleteRow(s.Touch.LostClash.To, UniqueValue)
	}
	best := standing[0]
	for _, i := range standing[1:] {
		if r.beats(s, i, best) {
			best = i
		}
	}
	winner := s.Versions[best]
	deletion, deleted := r.deletion(s)
	deleted = deleted && (!winner.Dated() || deletion.beats(r.claim(s, best)) || s.deletedWithParent(winner, deletion.Stamp))
	if deleted {
		winner = Version{Stamp: deletion.Stamp}
	} else {
		winner.Stamp = winner.Write()
	}
	rivals := slices.DeleteFunc(standing, func(i int) bool { return !winner.differs(s.Versions[i]) })
	if slices.ContainsFunc(rivals, func(i int) bool { return !s.Versions[i].Comparable(winner.Stamp.At) }) {
		return undecided(TimeUnknown)
	}
	if deleted {
		return s.deleteRow(deletion.Stamp, ByDeletion)
	}
	why := s.why(best, rivals)
	if why.Undecided() {
		return undecided(why)
	}
	return s.keepVersion(best, why)
}

// OverridesDeletion reports whether a version wins although some node's WAL shows a deletion of the row. The caller must then
// find out whether that version is an Orphan.
func (r Resolution) OverridesDeletion(s Situation) bool {
	_, deleted := r.deletion(s)
	return deleted && r.Decide(s).Winner >= 0
}

// deletedWithParent reports whether a deletion wins against a later update because the row's parent was deleted too. Keeping
// the row would violate a foreign key that plain replication, which applies every deletion, would have left intact.
func (s Situation) deletedWithParent(winner Version, deletion keyset.Stamp) bool {
	return !winner.Inserted.After(deletion) && !slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Present && !v.Orphan })
}

// deletion returns the highest-ranking deletion that any WAL shows, provided that some node lacks the row.
func (r Resolution) deletion(s Situation) (best claim, found bool) {
	consider := func(by keyset.Stamp) {
		switch at := slices.Index(s.Names, by.Author); {
		case at < 0:
		case s.Duplicate && s.Versions[at].Present:
			return // that node deleted one of the two rows, and received the other afterwards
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
		if v.Absence == Logged && !s.Touch.Beaten(v.Stamp) { // a key change that lost its conflict is no deletion
			consider(v.Stamp)
		}
	}
	return best, found
}

// why returns the weakest of the reasons for which the best version replaces each of the others.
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

// replaces returns the reason why the best version may replace version i.
func (s Situation) replaces(best, i int) Reason {
	switch a, b := s.Versions[best], s.Versions[i]; {
	case a.Write() != b.Write():
		return ByPolicy
	case a.convertedApart(b):
		hasAllValues := !a.Partial && !b.Partial || slices.Contains(s.Sources, s.Names[best])
		if s.Names[best] == a.Write().Author && hasAllValues {
			return MoreComplete
		}
		return SameWrite
	case s.received(best) == s.received(i), a.Rewritten != b.Rewritten && !a.Partial && !b.Partial:
		return SameWrite
	default:
		return MoreComplete
	}
}

// restores returns the reason why the best version may be inserted on node i, which lacks the row.
func (s Situation) restores(best, i int) Reason {
	switch row, lack := s.Versions[best], s.Versions[i]; {
	case lack.Absence == Unlogged:
		return DeletionUnknown
	case lack.Absence == Logged:
		return ByPolicy
	case row.Dated() && lack.walSince(row.Stamp.At), slices.Contains(s.Touch.Taken, s.Names[i]), s.newSinceParting(row, lack):
		return NotReceived
	case s.had(i, row.Write()), !row.Dated() && slices.Contains(s.Sources, s.Names[i]): // the gap may have deleted it
		return DeletionUnknown
	case s.Watched && (row.Dated() || len(s.Touch.Holders) > 0):
		return NotReceived
	default:
		return AssumedMissing
	}
}

// had reports whether survivor i must have applied a write of a gap, although nothing explains why it lacks the row now. That
// is so if the gap inserted the row, or if the survivor is a source whose WAL contains the write.
func (s Situation) had(i int, write keyset.Stamp) bool {
	return s.InGap(write) && s.Touch.Tombstone == nil && s.Touch.LostClash == nil &&
		(s.Touch.Inserted || slices.Contains(s.Touch.Holders, s.Names[i]))
}

// InGap reports whether a write belongs to the gap of a lost node.
func (s Situation) InGap(write keyset.Stamp) bool {
	gap, lost := s.Lost[write.Author]
	return lost && write.At >= gap.First && write.At <= gap.Last
}

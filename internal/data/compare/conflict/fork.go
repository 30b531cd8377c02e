package conflict

import (
	"slices"
	"time" //nolint:depguard // callers give times in this type; no clock is read

	"healer/internal/data/keyset"
)

// Side is one of the two histories of a fork.
type Side uint8

// The sides.
const (
	// Returned is the node that was promoted or restored.
	Returned Side = iota
	// Survivors are all other nodes.
	Survivors
)

// Other returns the opposite side.
func (s Side) Other() Side { return 1 - s }

// Ledger knows which transactions each side has had. A transaction is named by its author and commit timestamp.
type Ledger interface {
	// Had reports whether a side has committed or applied the transaction, and whether that is known.
	Had(side Side, author string, at time.Time) (had, known bool)
	// Idle reports whether the returned node is known to have committed nothing between two times.
	Idle(from, to time.Time) bool
}

// Separation is a Ledger that also knows whether changes pass between the sides.
type Separation interface {
	// Separate reports whether no node of either side reads from the other side now.
	Separate() bool
}

// Fork is what is known about a table with two histories.
type Fork struct {
	// Node is the returned one.
	Node   string
	Ledger Ledger
	// Lacks is a time before which Node has had all that the survivors have, Wrote one before which they have had all
	// that it has. Each is zero if there is none.
	Lacks, Wrote time.Time
	// Merged is a time before which all writes were seen to be on both sides; zero until then.
	Merged time.Time
	// Return says whether Node has only been away.
	Return Return
	// Referenced is set if foreign keys refer to the table. Only then is a log read just to tell whether a key was reused.
	Referenced bool
	// Chosen has, by the ID of a key, the node whose version an operator has chosen; empty if the row is to go.
	Chosen map[string]string
}

// Changes says what has become of a row since a fork.
type Changes struct {
	// By is set for each Side that has written or deleted it, or may have, without the other's knowledge.
	By [2]bool
	// Reused is set if the two versions may be different rows that got the same key.
	Reused bool
}

func (f *Fork) had(side Side, w keyset.Stamp) (had, known bool) {
	if w.At < keyset.MicrosOrUnknown(f.Merged) {
		return true, true
	}
	return f.Ledger.Had(side, w.Author, w.Time())
}

// missed reports whether a side is known not to have had a write.
func (f *Fork) missed(side Side, w keyset.Stamp) bool {
	had, known := f.had(side, w)
	return w.At > 0 && known && !had
}

// knew reports whether a side is known to have had the other's version or deletion.
func (f *Fork) knew(side Side, v Version) bool {
	if v.Dated() || v.Absence == Logged {
		had, _ := f.had(side, v.Stamp)
		return had
	}
	return v.Present && v.before(max(f.complete(side), keyset.MicrosOrUnknown(f.Merged)))
}

// complete is the time before which a side has had everything.
func (f *Fork) complete(side Side) int64 {
	return keyset.MicrosOrUnknown([2]time.Time{f.Lacks, f.Wrote}[side])
}

// reaches reports whether the log of a version's node, which is on that side, has all that the other side lacks.
func (f *Fork) reaches(side Side, v Version) bool { return v.logs(f.complete(side.Other())) }

// sides returns the index of the returned node's version, and that of the survivor whose log is longest. ok is false
// unless the survivors agree, or evidence shows whose version stands among them.
func (s Situation) sides() (own, theirs int, ok bool) {
	own, theirs, ok = slices.Index(s.Names, s.Fork.Node), -1, true
	for i, v := range s.Versions {
		switch {
		case i == own:
		case theirs < 0:
			theirs = i
		case v.differs(s.Versions[theirs]):
			ok = false
		case v.LogSince != 0 && !s.Versions[theirs].logs(v.LogSince):
			theirs = i
		}
	}
	if own >= 0 && !ok {
		if best, known := s.amongSurvivors(own); known {
			return own, best, true
		}
	}
	return own, theirs, ok && own >= 0 && theirs >= 0
}

// amongSurvivors returns the survivor whose version the others would get. They differ if one that lagged has read on from
// the promoted node, and so has skipped the end of the lost tail.
func (s Situation) amongSurvivors(own int) (best int, known bool) {
	s.Versions, s.Names = slices.Delete(slices.Clone(s.Versions), own, own+1), slices.Delete(slices.Clone(s.Names), own, own+1)
	d := LastUpdateWins.onEvidence(s)
	if best = d.Winner; best >= own {
		best++
	}
	return best, best >= 0 && !d.Reason.Assumed()
}

// forked completes d, which rests on the times of writes and deletions alone, by what each side has had.
func (s Situation) forked(d Verdict) Verdict {
	own, theirs, ok := s.sides()
	if !ok {
		return d
	}
	if only, found := s.afterAbsence(d, own, theirs); found {
		return only
	}
	switch f, o, t := s.Fork, s.Versions[own], s.Versions[theirs]; {
	case !o.Present && o.Absence == Unexplained && t.Present:
		return s.missingOnReturned(d, o, theirs)
	case !t.Present && t.Absence == Unexplained && o.Present:
		return s.missingOnSurvivors(d, own, theirs)
	case f.numberedTwice(o, t):
		return s.stands(theirs, NotReceived)
	case d.Reason != TimeUnknown:
		return d
	case !f.reaches(Survivors, t) || !f.knew(Returned, t) || f.knew(Survivors, o):
		if only, found := s.changedBySurvivors(o, theirs); found {
			return only
		}
		return d
	case o.Present:
		return s.stands(own, OnlyChange)
	default:
		return s.goes(o.Stamp, OnlyChange)
	}
}

// missingOnReturned decides about a row of the survivors whose deletion the returned node's log does not show. It
// goes only if their log proves that the node has had it.
func (s Situation) missingOnReturned(d Verdict, o Version, theirs int) Verdict {
	f, t := s.Fork, s.Versions[theirs]
	missed := t.Dated() && f.missed(Returned, t.Stamp)
	_, birthKnown := f.had(Returned, t.Inserted)
	switch {
	case f.missed(Returned, t.Inserted), missed && f.reaches(Returned, o):
		return s.stands(theirs, NotReceived)
	case f.reaches(Returned, o): // they differed before the fork
		return d
	case d.Reason == NotReceived, t.Dated() && o.LogSince != 0 && f.Ledger.Idle(t.Stamp.Time(), keyset.Time(o.LogSince)):
		return s.stands(theirs, NotReceived) // if it was deleted, then before this write
	case !f.reaches(Survivors, t) && missed:
		return s.stands(theirs, AssumedMissing)
	case !f.reaches(Survivors, t), t.Inserted.At > 0 && !birthKnown:
		return undecided(DeletionUnknown)
	case t.Moved && t.Inserted.At >= f.complete(Returned): // the node has skipped that if it lacked the old key
		return s.stands(theirs, AssumedMissing)
	default:
		// If the survivors have updated it meanwhile, this is what replication would have come to in either order.
		return s.goes(keyset.Stamp{At: max(s.afterAll(), f.complete(Returned)), Author: f.Node}, OnlyChange)
	}
}

// missingOnSurvivors decides about a row of the returned node whose deletion the survivors' log does not show.
func (s Situation) missingOnSurvivors(d Verdict, own, theirs int) Verdict {
	f, o, t := s.Fork, s.Versions[own], s.Versions[theirs]
	deletion := keyset.Stamp{At: max(s.afterAll(), f.complete(Returned)), Author: s.Names[theirs]}
	switch {
	case d.Reason == NotReceived:
		return d
	case !f.reaches(Survivors, t) && f.unchangedOnReturned(o): // else their log shows that they differed before the fork
		return s.goes(deletion, OnlyChange)
	case f.knew(Survivors, o):
		return s.goes(deletion, AssumedChange)
	case f.reaches(Survivors, t), f.missed(Survivors, o.Inserted):
		return s.stands(own, NotReceived)
	case o.Dated() && f.missed(Survivors, o.Stamp):
		return d
	default:
		return undecided(DeletionUnknown)
	}
}

// Changes says which sides of the fork have changed a row about which d is the verdict.
func (s Situation) Changes(d Verdict) (c Changes) {
	if s.Fork == nil {
		return c
	}
	if d.Tally != nil {
		return Changes{By: [2]bool{d.Tally.From[Returned].At > 0, d.Tally.From[Survivors].At > 0}}
	}
	own, theirs, _ := s.sides()
	if own < 0 || theirs < 0 {
		return c
	}
	f, o, t := s.Fork, s.Versions[own], s.Versions[theirs]
	if f.numberedTwice(o, t) {
		return Changes{By: [2]bool{Survivors: true}}
	}
	changed := func(side Side, v Version) bool {
		switch {
		case !v.Present && v.Absence != Logged:
			return side == Returned && f.deletedUnlogged(o, t) || d.Winner < 0 && d.Reason == OnlyChange
		case v.Present && !v.Dated() && v.before(f.complete(Returned)):
			return false
		case side == Returned && (f.unchangedOnReturned(o) || !f.Lacks.IsZero() && f.idleSince(f.Lacks, o)):
			return false
		}
		return !f.knew(side.Other(), v)
	}
	c.By = [2]bool{changed(Returned, o), changed(Survivors, t)}
	if o.Dated() && o.Stamp.Author == f.Node && t.before(o.Stamp.At) && f.missed(Returned, t.Inserted) {
		c.By[Returned] = true // if the survivors have had that write, it was reverted
	}
	if c.By[Returned] && !o.Present && d.Winner >= 0 && d.Reason != KeptSide {
		c.By[Survivors] = true // their write may have arrived, but has found no row
	}
	switch {
	case !o.Present || !t.Present, f.overruled():
	case f.missed(Survivors, o.Inserted) && t.before(o.Inserted.At), f.missed(Returned, t.Inserted) && o.before(t.Inserted.At):
		c.Reused = true // one was inserted when the other was there already
	case !c.By[Returned]:
	case o.Inserted.At > 0:
		c.Reused = f.missed(Survivors, o.Inserted) && (c.By[Survivors] || f.missed(Returned, t.Inserted))
	case t.Inserted.At > 0:
		c.Reused = f.missed(Returned, t.Inserted)
	default:
		c.Reused = c.By[Survivors] && f.Merged.IsZero() && !f.reaches(Survivors, t) && !f.reaches(Returned, o)
	}
	return c
}

// deletedUnlogged reports whether the returned node must have deleted the survivors' row before its log begins.
func (f *Fork) deletedUnlogged(o, t Version) bool {
	return f.Merged.IsZero() && f.reaches(Survivors, t) && !f.reaches(Returned, o) && !f.missed(Returned, t.Inserted) && !t.Moved
}

// writeOf is the stamp under which a version is copied. One that the returned node has stored since the fork keeps its
// timestamp even if nothing confirms that: without a time it would count as a row that both sides have had. f may be nil.
func (f *Fork) writeOf(v Version) keyset.Stamp {
	if f != nil && v.Dating == Unconfirmed && v.Stamp.Author == f.Node && f.missed(Survivors, v.Stamp) {
		return v.Stamp
	}
	return v.Write()
}

// numberedTwice reports whether the returned node has deleted a row of its own that only had the key of one from its lost
// tail.
func (f *Fork) numberedTwice(o, t Version) bool {
	ownRow := f.missed(Survivors, o.Inserted) || o.Inserted.At == 0 && !f.reaches(Returned, o) && !t.Reinserted
	return o.Absence == Logged && t.Present && t.Inserted.Author == f.Node && f.missed(Returned, t.Inserted) && ownRow
}

// Confirm dates the returned node's version where only a wraparound made that doubtful, and a survivor's log has the
// INSERT from which the node got the row: it is then too young for that.
func (f *Fork) Confirm(names []string, versions []Version) {
	own := &versions[slices.Index(names, f.Node)]
	for _, v := range versions {
		if had, _ := f.had(Returned, v.Inserted); had && v.Inserted.At > 0 && !v.Moved && own.Dating == Unconfirmed && own.Wrapped {
			own.Dating = Exact
		}
	}
}

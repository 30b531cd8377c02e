package conflict

import (
	"slices"
	"time"

	"healer/internal/sql/keyset"
)

// Side is one of the two histories of a fork: the returned node's or the survivors', since they diverged.
type Side uint8

// The sides.
const (
	// Returned is the node that was promoted or restored.
	Returned Side = iota
	// Survivors are all the other nodes.
	Survivors
)

// Other returns the opposite side.
func (s Side) Other() Side { return 1 - s }

// Ledger knows which transactions each side of a fork has. A transaction is identified by its origin and commit timestamp.
type Ledger interface {
	// Had reports whether a side has committed or applied the transaction, and whether that is known.
	Had(side Side, author string, at time.Time) (had, known bool)
	// Idle reports whether the returned node is known to have committed nothing between two times.
	Idle(from, to time.Time) bool
}

// Separation is a Ledger that also knows whether the two sides replicate to each other.
type Separation interface {
	// Separate reports whether no node currently replicates from a node of the other side.
	Separate() bool
}

// Fork is what is known about a table with two histories.
type Fork struct {
	// Node is the name of the returned node.
	Node   string
	Ledger Ledger
	// Node has every write that the survivors made before Lacks, and the survivors have every write that Node made before
	// Wrote. Each is zero if no such time is known.
	Lacks, Wrote time.Time
	// Merged is zero until the histories have been reconciled. Then both sides are known to have every write made before it.
	Merged time.Time
	// Return says whether Node may have lost transactions, was only disconnected, or is a deposed primary.
	Return Return
	// Referenced is set if foreign keys reference the table. Only then is WAL read for the sole purpose of finding reused keys.
	Referenced bool
	// Chosen maps the ID of a key to the node whose version an operator has chosen, or to "" if the row is to be deleted.
	Chosen map[string]string
}

// Changes says what has happened to a row since the two histories diverged.
type Changes struct {
	// By is set for each Side that has, or may have, written or deleted the row without the other side's knowledge.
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

// missed reports whether a side is known never to have received a write.
func (f *Fork) missed(side Side, w keyset.Stamp) bool {
	had, known := f.had(side, w)
	return w.At > 0 && known && !had
}

// knew reports whether a side is known to have received v, the other side's version or deletion.
func (f *Fork) knew(side Side, v Version) bool {
	if v.Dated() || v.Absence == Logged {
		had, _ := f.had(side, v.Stamp)
		return had
	}
	return v.Present && v.before(max(f.complete(side), keyset.MicrosOrUnknown(f.Merged)))
}

// complete returns the time before which a side has all of the other side's writes.
func (f *Fork) complete(side Side) int64 {
	return keyset.MicrosOrUnknown([2]time.Time{f.Lacks, f.Wrote}[side])
}

// walCovers reports whether the WAL of v's node, which belongs to side, goes back far enough to contain everything that the
// other side lacks.
func (f *Fork) walCovers(side Side, v Version) bool { return v.walSince(f.complete(side.Other())) }

// sides returns the index of the returned node's version, and the index of the survivor whose WAL goes back furthest. ok is
// false unless the survivors agree, or evidence shows which of their versions wins.
func (s Situation) sides() (own, theirs int, ok bool) {
	own, theirs, ok = slices.Index(s.Names, s.Fork.Node), -1, true
	for i, v := range s.Versions {
		switch {
		case i == own:
		case theirs < 0:
			theirs = i
		case v.differs(s.Versions[theirs]):
			ok = false
		case v.LogSince != 0 && !s.Versions[theirs].walSince(v.LogSince):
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

// amongSurvivors returns the survivor whose version wins among the survivors. They can differ if a lagging survivor has
// resumed replication from the promoted node, and so has skipped the last of the transactions that were lost in the promotion.
func (s Situation) amongSurvivors(own int) (best int, known bool) {
	s.Versions, s.Names = slices.Delete(slices.Clone(s.Versions), own, own+1), slices.Delete(slices.Clone(s.Names), own, own+1)
	d := LastUpdateWins.onEvidence(s)
	best = d.Winner
	if best >= own {
		best++
	}
	return best, best >= 0 && !d.Reason.Assumed()
}

// forked refines the verdict d, which is based only on the times of writes and deletions, using what each side has received.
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
		return s.keepVersion(theirs, NotReceived)
	case d.Reason != TimeUnknown:
		return d
	case !f.walCovers(Survivors, t) || !f.knew(Returned, t) || f.knew(Survivors, o):
		if only, found := s.changedBySurvivors(o, theirs); found {
			return only
		}
		return d
	case o.Present:
		return s.keepVersion(own, OnlyChange)
	default:
		return s.deleteRow(o.Stamp, OnlyChange)
	}
}

// missingOnReturned decides about a row that the survivors have and the returned node lacks, when that node's WAL shows no
// deletion. The row is deleted only if the survivors' WAL proves that the node once had it.
func (s Situation) missingOnReturned(d Verdict, o Version, theirs int) Verdict {
	f, t := s.Fork, s.Versions[theirs]
	missed := t.Dated() && f.missed(Returned, t.Stamp)
	_, birthKnown := f.had(Returned, t.Inserted)
	switch {
	case f.missed(Returned, t.Inserted), missed && f.walCovers(Returned, o):
		return s.keepVersion(theirs, NotReceived)
	case f.walCovers(Returned, o): // they differed before the fork
		return d
	case d.Reason == NotReceived, t.Dated() && o.LogSince != 0 && f.Ledger.Idle(t.Stamp.Time(), keyset.Time(o.LogSince)):
		return s.keepVersion(theirs, NotReceived) // any deletion came before this write
	case !f.walCovers(Survivors, t) && missed:
		return s.keepVersion(theirs, AssumedMissing)
	case !f.walCovers(Survivors, t), t.Inserted.At > 0 && !birthKnown:
		return undecided(DeletionUnknown)
	case t.Moved && t.Inserted.At >= f.complete(Returned): // the node skipped this key change if it lacked the old key
		return s.keepVersion(theirs, AssumedMissing)
	default:
		// Even if the survivors have updated the row since, replication would have ended with it deleted, in either order.
		return s.deleteRow(keyset.Stamp{At: max(s.afterLastWrite(), f.complete(Returned)), Author: f.Node}, OnlyChange)
	}
}

// missingOnSurvivors decides about a row that the returned node has and the survivors lack, when their WAL shows no deletion.
func (s Situation) missingOnSurvivors(d Verdict, own, theirs int) Verdict {
	f, o, t := s.Fork, s.Versions[own], s.Versions[theirs]
	deletion := keyset.Stamp{At: max(s.afterLastWrite(), f.complete(Returned)), Author: s.Names[theirs]}
	switch {
	case d.Reason == NotReceived:
		return d
	case !f.walCovers(Survivors, t) && f.unchangedOnReturned(o): // else their WAL shows that they differed before the fork
		return s.deleteRow(deletion, OnlyChange)
	case f.knew(Survivors, o):
		return s.deleteRow(deletion, AssumedChange)
	case f.walCovers(Survivors, t), f.missed(Survivors, o.Inserted):
		return s.keepVersion(own, NotReceived)
	case o.Dated() && f.missed(Survivors, o.Stamp):
		return d
	default:
		return undecided(DeletionUnknown)
	}
}

// Changes reports which sides of the fork have changed the row. d is the verdict for that row.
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
		c.By[Returned] = true // if the survivors ever had that write, it was reverted
	}
	if c.By[Returned] && !o.Present && d.Winner >= 0 && d.Reason != KeptSide {
		c.By[Survivors] = true // their write may have arrived and found no row
	}
	switch {
	case !o.Present || !t.Present, f.overruled():
	case f.missed(Survivors, o.Inserted) && t.before(o.Inserted.At), f.missed(Returned, t.Inserted) && o.before(t.Inserted.At):
		c.Reused = true // one row was inserted while the other already existed
	case !c.By[Returned]:
	case o.Inserted.At > 0:
		c.Reused = f.missed(Survivors, o.Inserted) && (c.By[Survivors] || f.missed(Returned, t.Inserted))
	case t.Inserted.At > 0:
		c.Reused = f.missed(Returned, t.Inserted)
	default:
		c.Reused = c.By[Survivors] && f.Merged.IsZero() && !f.walCovers(Survivors, t) && !f.walCovers(Returned, o)
	}
	return c
}

// deletedUnlogged reports whether a row that the survivors have (t) and the returned node lacks (o) must have been deleted on the
// returned node, so long ago that the WAL which that node retains no longer shows the DELETE.
func (f *Fork) deletedUnlogged(o, t Version) bool {
	return f.Merged.IsZero() && f.walCovers(Survivors, t) && !f.walCovers(Returned, o) && !f.missed(Returned, t.Inserted) && !t.Moved
}

// writeOf returns the stamp with which a version is copied to other nodes. A version that the returned node has stored since
// the fork keeps its timestamp even if that is unconfirmed: without a time it would count as a row that both sides have had. f
// may be nil.
func (f *Fork) writeOf(v Version) keyset.Stamp {
	if f != nil && v.Dating == Unconfirmed && v.Stamp.Author == f.Node && f.missed(Survivors, v.Stamp) {
		return v.Stamp
	}
	return v.Write()
}

// numberedTwice reports whether the row that the returned node has deleted was a new row of its own, which merely reused the
// key of a row from its lost transactions.
func (f *Fork) numberedTwice(o, t Version) bool {
	ownRow := f.missed(Survivors, o.Inserted) || o.Inserted.At == 0 && !f.walCovers(Returned, o) && !t.Reinserted
	return o.Absence == Logged && t.Present && t.Inserted.Author == f.Node && f.missed(Returned, t.Inserted) && ownRow
}

// Confirm flags the stamp of the returned node's version as exact if only transaction ID wraparound made it doubtful, and a
// survivor's WAL contains the INSERT from which the node got the row. The row is then too recent to be affected by wraparound.
func (f *Fork) Confirm(names []string, versions []Version) {
	own := &versions[slices.Index(names, f.Node)]
	for _, v := range versions {
		if had, _ := f.had(Returned, v.Inserted); had && v.Inserted.At > 0 && !v.Moved && own.Dating == Unconfirmed && own.Wrapped {
			own.Dating = Exact
		}
	}
}

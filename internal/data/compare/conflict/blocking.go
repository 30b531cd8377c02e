package conflict

import (
	"slices"

	"healer/internal/sql/keyset"
)

// BlockedInsert describes a row on a survivor (Node) that makes an INSERT from Provider fail with a duplicate key.
type BlockedInsert struct {
	Node, Provider string
	Others         []string
	// Insert is the stamp (commit timestamp and node) of the provider's INSERT that fails.
	Insert keyset.Stamp
	// Local is the survivor's version, and Remote the provider's current one. Had is set if the provider has had Local at some
	// time. Contested is set if the lost node wrote the row after the INSERT.
	Local, Remote  Version
	Had, Contested bool
}

// hadBefore reports whether the provider had the survivor's older row before its INSERT, or has resolved the conflict between
// the two by an update in place. Otherwise the provider received that row only after its own was deleted or got another key.
// The two are then different rows, and link healing must keep both.
func (m BlockedInsert) hadBefore() bool {
	if born := m.Remote.Inserted; born.At != 0 { // the last INSERT in its WAL, so not older than the blocked one
		return m.Had && (born.Author == m.Provider || born.After(m.Local.Stamp))
	}
	return m.Had && m.Remote.Write() != m.Local.Write()
}

// bothInserted reports whether the survivor and the provider each inserted the key without having seen the other's row. The
// survivor's own writes to its row may then exist only in its WAL. They are restored from there only as long as the row has
// never been deleted (see Situation.Overwritten), so such a row is left to link healing.
func (m BlockedInsert) bothInserted() bool {
	own := m.Local.Inserted
	return own.Author == m.Node && m.Remote.Inserted == m.Insert && !m.Remote.Reinserted && m.Remote.walSince(own.At)
}

// YieldsToInsert reports whether the survivor's row may be deleted so that the INSERT can succeed. It also returns the stamp
// for that deletion, chosen so that the deletion never wins against the winning version.
func (r Resolution) YieldsToInsert(m BlockedInsert, lost string) (as keyset.Stamp, yes bool) {
	has := m.Local
	if !has.known() || m.Contested || m.bothInserted() {
		return keyset.Stamp{}, false
	}
	first := Version{Present: true, Digest: "comes", Stamp: m.Insert}
	names := []string{m.Node, m.Provider}
	if m.Insert.After(has.Stamp) {
		// The provider had this version and could still insert the row, so it must have deleted the version first.
		if !m.hadBefore() {
			return keyset.Stamp{}, false
		}
		return r.BlocksApply(Situation{
			Names: names, Versions: []Version{has, first},
			Touch: &keyset.Row{Holders: []string{m.Provider}}, Watched: true,
		}, m.Node, lost)
	}
	// The INSERT shows that the provider had no such row at that time. So the provider's version, which a comparison has
	// copied here ahead of replication, was written later and will arrive again.
	if has.Stamp.Author == m.Provider && has.Stamp != m.Insert {
		return m.Insert, true
	}
	// The survivor's version is an update of the inserted row. It may be deleted only if the provider has it or a later one,
	// and a survivor wrote it: a version written by the lost node would afterwards count as deleted. Under Stop no comparison
	// would restore it.
	stands := m.Remote
	switch {
	case has.Stamp == m.Insert:
		stands = first
	case r == Stop:
		return keyset.Stamp{}, false
	}
	again := stands.Dated() && (stands.Stamp == has.Stamp || stands.Stamp.After(has.Stamp) && m.Had)
	if !again || !slices.Contains(append(names, m.Others...), has.Stamp.Author) || stands.Stamp.Author == lost {
		return keyset.Stamp{}, false
	}
	for _, tombstone := range []*keyset.Stamp{nil, &m.Insert} {
		d := r.Decide(Situation{
			Names: names, Versions: []Version{{}, stands},
			Touch: &keyset.Row{Holders: []string{m.Provider}, Tombstone: tombstone}, Watched: true,
		})
		if d.Winner < 0 {
			return keyset.Stamp{}, false
		}
	}
	return m.Insert, true
}

// YieldsToUnique reports whether a survivor's row may be deleted or replaced because the provider gives its unique value to
// another row. The verdict says how: the row is deleted if the provider has deleted it, and otherwise replaced by the winning
// version. The caller must have checked that the provider has had the survivor's version.
//
// This loses nothing, and no comparison has to restore anything: had the survivor received all of the provider's changes to
// this row, it would no longer have this version. The row is kept if the provider still has the same version, because the
// survivor is then ahead. It is also kept if the lost node wrote it later, because replaying the gap brings that write.
func (r Resolution) YieldsToUnique(s Situation, node, provider, lost string) (d Verdict, yes bool) {
	at, from := slices.Index(s.Names, node), slices.Index(s.Names, provider)
	if at < 0 || from < 0 || !s.Versions[at].known() {
		return Verdict{}, false
	}
	has, theirs := s.Versions[at].Stamp, s.Versions[from]
	if theirs.Present && !theirs.Write().After(has) {
		return Verdict{}, false
	}
	if !theirs.Present {
		// The provider's WAL gives the value to another row, so the provider must have deleted this row by then, and after its
		// last write.
		shown := *s.Touch
		shown.Deleted(keyset.Stamp{At: has.At + 1, Author: provider})
		s.Touch = &shown
	}
	d = r.Decide(s)
	if d.Winner >= 0 {
		return d, r != Stop && d.By.Author != "" && d.By.Author != lost && d.By.After(has)
	}
	later := slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Write().After(has) })
	return d, !later && !d.Reason.Undecided() && r.sameWithout(s, at, d, d.By)
}

// BlocksApply reports whether a survivor's row may be removed because it can block changes that the survivor has yet to
// receive: the row has since been deleted or written again elsewhere. It also returns the stamp for the removal. That is the
// stamp of the deletion or, if the row will arrive again, that of the removed version, so that the survivor's WAL never shows
// a deletion that would win.
//
// This loses nothing: either a later version exists that the lost node did not write, or the row is deleted everywhere. The
// verdict must also be the same without this version, whether or not any WAL shows its removal. If the winning version is the
// lost node's, the row is kept, because no survivor would send it again.
func (r Resolution) BlocksApply(s Situation, node, lost string) (by keyset.Stamp, yes bool) {
	at := slices.Index(s.Names, node)
	has := s.Versions[at]
	if !has.Present {
		return keyset.Stamp{}, false
	}
	d := r.Decide(s)
	if d.Reason.Undecided() {
		return keyset.Stamp{}, false
	}
	by = d.By
	if d.Winner >= 0 {
		if d.By.Author == lost || !d.By.After(has.Stamp) {
			return keyset.Stamp{}, false
		}
		by = has.Write()
	}
	if !r.sameWithout(s, at, d, by) {
		return keyset.Stamp{}, false
	}
	return by, true
}

// sameWithout reports whether the verdict is still d once the version at index at has been deleted with the stamp by, both if
// the WAL shows that deletion and if it does not.
func (r Resolution) sameWithout(s Situation, at int, d Verdict, by keyset.Stamp) bool {
	s.Versions = slices.Clone(s.Versions)
	for _, s.Versions[at] = range []Version{{}, {Absence: Logged, Stamp: by}} {
		if !r.sameDecision(s, d) {
			return false
		}
	}
	return true
}

// sameDecision reports whether deciding the situation s gives the same outcome as the verdict d.
func (r Resolution) sameDecision(s Situation, d Verdict) bool {
	if !slices.ContainsFunc(s.Versions, present) {
		return d.Winner < 0
	}
	now := r.Decide(s)
	return !now.Reason.Undecided() && (now.Winner < 0) == (d.Winner < 0) && (now.Winner < 0 || now.By == d.By)
}

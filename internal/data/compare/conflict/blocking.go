package conflict

import (
	"slices"

	"healer/internal/data/keyset"
)

// BlockedInsert is a row on a survivor that blocks an INSERT from the provider.
type BlockedInsert struct {
	Node, Provider string
	Others         []string
	// Insert is the provider's write that inserts the row.
	Insert keyset.Stamp
	// Local is the survivor's version, Remote the provider's present one. Had is set when
	// the provider has had Local at any time, Contested when the lost node wrote the row after the
	// insert.
	Local, Remote  Version
	Had, Contested bool
}

// hadBefore reports whether the provider has had the survivor's older row before its INSERT, or has settled the conflict of
// the two in place. Otherwise it got that row only after its own had gone or got another key: the two are different rows,
// and for link healing to keep apart.
func (m BlockedInsert) hadBefore() bool {
	if born := m.Remote.Inserted; born.At != 0 { // the last in its log, so none that came before the INSERT
		return m.Had && (born.Author == m.Provider || born.After(m.Local.Stamp))
	}
	return m.Had && m.Remote.Write() != m.Local.Write()
}

// YieldsToInsert reports whether the survivor's row may be deleted to let the INSERT
// succeed, and the stamp for that deletion, which never wins against the version that
// stands.
func (r Resolution) YieldsToInsert(m BlockedInsert, lost string) (as keyset.Stamp, yes bool) {
	has := m.Local
	if !has.known() || m.Contested {
		return keyset.Stamp{}, false
	}
	first := Version{Present: true, Digest: "comes", Stamp: m.Insert}
	names := []string{m.Node, m.Provider}
	if m.Insert.After(has.Stamp) {
		// The provider had this version and could still insert the row, so it had deleted it.
		if !m.hadBefore() {
			return keyset.Stamp{}, false
		}
		return r.BlocksApply(Situation{
			Names: names, Versions: []Version{has, first},
			Touch: &keyset.Row{Holders: []string{m.Provider}}, Watched: true,
		}, m.Node, lost)
	}
	// The INSERT shows that the provider had no row at that time. So its own version,
	// which a comparison has copied here early, was written later and will come again.
	if has.Stamp.Author == m.Provider && has.Stamp != m.Insert {
		return m.Insert, true
	}
	// The version is a change of the inserted row. The provider must have it or a later
	// one, and a survivor must have written it: one written by the lost node would be
	// taken for deleted. Under Stop no comparison would restore it.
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

// YieldsToUnique reports whether a survivor's row may be deleted or replaced because the
// provider gives its unique value to another row, and how: it is deleted if the provider
// has deleted it, else replaced by the version that has won. The caller has checked that
// the provider has had the survivor's version.
//
// Nothing is lost, and no comparison has to restore anything: if the survivor had
// received all that the provider did to this row, it would not have this version. The row
// stays if the provider still has that very version, because then the survivor is ahead,
// or if the lost node wrote it later, because the gap brings that.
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
		// The provider's log gives the value to another row, so the provider had deleted this one by
		// then, and after it was written.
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

// BlocksApply reports whether a survivor's row may block changes that it has still to
// receive, because the row has been deleted or written again since. It returns the stamp for
// its removal: that of the deletion or, if the row will come back, that of the version
// removed, so that the survivor's log never shows a deletion that wins.
//
// Nothing is lost: either a later version exists, not written by the lost node, or the
// row is deleted everywhere. And the decision must be the same without this version,
// whether or not a log shows its removal. If the best version is the lost node's, no
// survivor sends it again, so the row stays.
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
	if by = d.By; d.Winner >= 0 {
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

// sameWithout reports whether the decision remains the same after a survivor's version
// was deleted by that write, whether or not that is known.
func (r Resolution) sameWithout(s Situation, at int, d Verdict, by keyset.Stamp) bool {
	s.Versions = slices.Clone(s.Versions)
	for _, s.Versions[at] = range []Version{{}, {Absence: Logged, Stamp: by}} {
		if !r.sameDecision(s, d) {
			return false
		}
	}
	return true
}

// sameDecision reports whether the decision in this situation is d.
func (r Resolution) sameDecision(s Situation, d Verdict) bool {
	if !slices.ContainsFunc(s.Versions, present) {
		return d.Winner < 0
	}
	now := r.Decide(s)
	return !now.Reason.Undecided() && (now.Winner < 0) == (d.Winner < 0) && (now.Winner < 0 || now.By == d.By)
}

package conflict

import (
	"testing"

	"healer/internal/sql/keyset"
)

func TestSharedNumbers(t *testing.T) {
	t.Parallel()
	passed := func(v Version) Version {
		v.Sequence = "s"
		return v
	}
	drawn := func(v Version) Version {
		v.Sequence, v.InSeries = "s", true
		return v
	}
	first, second := row("a", at(10, "n1")), row("b", at(20, "n2"))
	own := func(v Version) Version { return loggedSince(5, insertedBy(v.Stamp, v)) }
	loaded := func(v Version) Version {
		v.Dating, v.Loaded = Unconfirmed, true
		return v
	}
	replaced, again := drawn(own(second)), drawn(own(second))
	replaced.Log, again.Reinserted = &RowLog{Writers: []string{"n2", "n1"}}, true
	for name, c := range map[string]struct {
		n1, n2, n3 Version
		shared     bool
	}{
		"both logs have their own INSERT":        {drawn(own(first)), drawn(own(second)), Version{}, true},
		"the sequences were interleaved since":   {passed(own(first)), passed(own(second)), own(first), true},
		"one number was given by hand":           {own(first), drawn(own(second)), Version{}, true},
		"a new row has the number of an old one": {loggedSince(5, atLatest("a", 5)), drawn(own(second)), Version{}, true},
		"inserted before it was replicated":      {drawn(loaded(first)), drawn(loaded(second)), Version{}, true},
		"written before the logs begin":          {drawn(first), drawn(second), Version{}, true},

		"no sequence":                      {own(first), own(second), Version{}, false},
		"only one node inserts":            {drawn(first), second, first, false},
		"interleaved":                      {drawn(first), passed(second), first, false},
		"the logs show updates":            {drawn(loggedSince(5, first)), drawn(loggedSince(5, second)), first, false},
		"one row, updated by another node": {drawn(own(first)), drawn(loggedSince(5, insertedBy(first.Stamp, second))), first, false},
		"each has the other's update":      {drawn(second), drawn(first), first, false},
		"they have been made one row":      {drawn(own(first)), replaced, Version{}, false},
		"deleted and inserted again":       {drawn(own(first)), again, Version{}, false},
		"copies of one dump":               {drawn(loaded(first)), drawn(loaded(second)), drawn(loaded(row("a", at(11, "n3")))), false},
		"a row of a dump that was updated": {drawn(loaded(first)), drawn(second), Version{}, false},
	} {
		s := Situation{Names: []string{"n1", "n2", "n3"}, Versions: []Version{c.n1, c.n2, c.n3}, Touch: &keyset.Row{}, Prefer: "n1"}
		n, _ := s.SharedNumber()
		if d := LastUpdateWins.Decide(s); (d.Reason == SharedSequence) != c.shared || c.shared && (len(d.Losers) > 0 || n != SharedNumber{"s", [2]string{"n1", "n2"}}) {
			t.Errorf("%s: %+v, %+v", name, d, n)
		}
		if _, _, ask := LastUpdateWins.Duel(Rival{Version: first, Shared: n}, Rival{Version: second}); (ask == AskSequence) != c.shared {
			t.Errorf("%s: link healing asks %q", name, ask)
		}
		s.Source = "n1"
		if d := LastUpdateWins.Decide(s); d.Winner != 0 {
			t.Errorf("%s, with n1 as the source: %+v", name, d)
		}
	}
}

// n2 has renumbered its row 1, or deleted it. That says nothing about the row 1 that n3 has from n1.
func TestDeletionOfAnotherRowWithTheNumber(t *testing.T) {
	t.Parallel()
	ofN1, ofN2, deletion := at(10, "n1"), at(20, "n2"), at(30, "n2")
	kept := loggedSince(5, insertedBy(ofN1, row("a", ofN1)))
	kept.Sequence = "s"
	natural, updated := kept, kept
	natural.Sequence, updated.Inserted = "", ofN2
	gone := Version{Absence: Logged, Stamp: deletion, LogSince: 5, Inserted: ofN2}
	hadBoth, same := gone, gone
	hadBoth.Reinserted, same.Inserted = true, ofN1
	for name, c := range map[string]struct {
		n2, n3  Version
		deleted bool
	}{
		"each has inserted its own": {gone, kept, false},
		"no sequence":               {gone, natural, true},
		"it is n1's row":            {same, kept, true},
		"it is n2's row":            {gone, updated, true},
		"n2 has had both":           {hadBoth, kept, true},
	} {
		for _, tombstone := range []*keyset.Stamp{nil, &deletion} {
			d := LastUpdateWins.Decide(Situation{Names: []string{"n2", "n3"}, Versions: []Version{c.n2, c.n3}, Touch: &keyset.Row{Tombstone: tombstone}})
			if (d.Reason == ByDeletion) != c.deleted {
				t.Errorf("%s, tombstone %v: %+v", name, tombstone, d)
			}
		}
	}
	blocked := BlockedInsert{Node: "n3", Provider: "n2", Insert: ofN2, Local: kept, Remote: kept, Had: true}
	if _, yes := LastUpdateWins.YieldsToInsert(blocked, "n1"); yes {
		t.Error("the row is removed for n2's INSERT, although n2 has got it only since")
	}
}

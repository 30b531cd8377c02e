package conflict

import (
	"testing"

	"healer/internal/data/keyset"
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

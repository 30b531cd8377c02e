package conflict

import (
	"testing"

	"healer/internal/sql/keyset"
)

func TestDuel(t *testing.T) {
	t.Parallel()
	row := func(author string, at int64, d Dating) Version {
		return Version{Present: true, Stamp: keyset.Stamp{At: at, Author: author}, Dating: d}
	}
	early, late := row("n2", 1, Exact), row("n1", 2, Exact)
	for name, c := range map[string]struct {
		policy        Resolution
		winner, loser Rival
		ask           Question
	}{
		"later":                {"", Rival{Version: late}, Rival{Version: early}, ""},
		"no side is local":     {KeepLocal, Rival{Version: late}, Rival{Version: early}, ""},
		"same time":            {"", Rival{Version: early}, Rival{Version: row("n1", 1, Exact)}, ""},
		"rewritten before":     {"", Rival{Version: late}, Rival{Version: row("n2", 1, AtLatest)}, ""},
		"rewritten after":      {"", Rival{Version: late}, Rival{Version: row("n2", 3, AtLatest)}, AskTime},
		"stop":                 {Stop, Rival{Version: late}, Rival{Version: early}, AskPolicy},
		"winner is referenced": {"", Rival{Version: late, Referrer: "c"}, Rival{Version: early}, ""},
		"loser is referenced":  {"", Rival{Version: late}, Rival{Version: early, Referrer: "c"}, AskReferenced},
		"chosen":               {Stop, Rival{Version: early, Kept: true}, Rival{Version: late, Referrer: "c"}, ""},
		"chosen with orphans":  {"", Rival{Version: early, Kept: true}, Rival{Version: late, Referrer: "c", Vanishes: true}, AskReferenced},
	} {
		wins, _, ask := c.policy.Duel(c.winner, c.loser)
		loses, _, askBack := c.policy.Duel(c.loser, c.winner)
		if ask != c.ask || askBack != c.ask || c.ask == "" && (!wins || loses) {
			t.Errorf("%s: %t %q, and the other way round %t %q", name, wins, ask, loses, askBack)
		}
	}
}

// A comparison that chose another row than the replay before it would remove both.
func TestAllChooseTheSameRow(t *testing.T) {
	t.Parallel()
	write := keyset.Stamp{At: 5, Author: "n2"}
	gap := Situation{Lost: map[string]keyset.Span{"n2": {First: 5, Last: 5}}}
	rival := func(s keyset.Stamp) Rival { return Rival{Version: Version{Present: true, Stamp: s, Dating: Exact}} }
	policies := []Resolution{LastUpdateWins, FirstUpdateWins, ApplyRemote, KeepLocal}
	for other, wins := range map[keyset.Stamp][]bool{
		{At: 4, Author: "n1"}: {true, false, true, false},
		{At: 6, Author: "n1"}: {false, true, true, false},
		{At: 5, Author: "n1"}: {true, true, true, false},
		{At: 5, Author: "n3"}: {false, false, true, false},
		{At: 4, Author: "n2"}: {true, true, true, true},
		{At: keyset.Unknown}:  {true, true, true, true},
	} {
		for i, r := range policies {
			if replay, comparison := r.Wins(write, other), r.Prefers(gap, write, other); replay != wins[i] || comparison != wins[i] {
				t.Errorf("%s against %v: the replay says %t and the comparison %t, want %t", r, other, replay, comparison, wins[i])
			}
			if live, _, ask := r.Duel(rival(write), rival(other)); ask == "" && live != wins[0] {
				t.Errorf("%s against %v: between live nodes %t, want %t", r, other, live, wins[0])
			}
		}
	}
}

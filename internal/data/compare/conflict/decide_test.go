package conflict

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"healer/internal/sql/keyset"
)

func at(t int64, author string) keyset.Stamp { return keyset.Stamp{At: t, Author: author} }

func row(digest string, s keyset.Stamp) Version {
	return Version{Present: true, Digest: digest, Stamp: s}
}

// TestDecide has three survivors, n2 to n4; n1 is lost, and its gap covers the times 10
// to 20.
func TestDecide(t *testing.T) {
	names := []string{"n2", "n3", "n4"}
	lost := map[string]keyset.Span{"n1": {First: 10, Last: 20}}
	gone := Version{}
	tombstone := func(s keyset.Stamp) *keyset.Row { return &keyset.Row{Tombstone: &s} }
	for name, c := range map[string]struct {
		versions []Version
		touch    *keyset.Row
		want     Verdict
	}{
		"later timestamp wins": {
			[]Version{row("a", at(11, "n1")), row("b", at(12, "n2")), row("a", at(11, "n1"))},
			&keyset.Row{},
			Verdict{Winner: 1, By: at(12, "n2"), Losers: []int{0, 2}, Reason: ByPolicy},
		},
		"greater author wins a tie": {
			[]Version{row("a", at(12, "n3")), row("b", at(12, "n2")), row("b", at(12, "n2"))},
			&keyset.Row{},
			Verdict{Winner: 0, By: at(12, "n3"), Losers: []int{1, 2}, Reason: ByPolicy},
		},
		"for one write the source's row wins": {
			[]Version{row("a", at(30, "n3")), row("b", at(30, "n3")), row("c", at(30, "n3"))},
			&keyset.Row{Holders: []string{"n2"}},
			Verdict{Winner: 0, By: at(30, "n3"), Losers: []int{1, 2}, Reason: MoreComplete},
		},
		"of two sources the author's row wins": {
			[]Version{row("b", at(30, "n3")), row("a", at(30, "n3")), row("c", at(30, "n3"))},
			&keyset.Row{Holders: []string{"n2", "n3"}},
			Verdict{Winner: 1, By: at(30, "n3"), Losers: []int{0, 2}, Reason: MoreComplete},
		},
		"without a source the author's row wins": {
			[]Version{row("c", at(30, "n3")), row("a", at(30, "n3")), row("b", at(30, "n3"))},
			&keyset.Row{},
			Verdict{Winner: 1, By: at(30, "n3"), Losers: []int{0, 2}, Reason: MoreComplete},
		},
		"without the author nothing decides": {
			[]Version{row("b", at(30, "n9")), row("c", at(30, "n9")), row("a", at(30, "n9"))},
			&keyset.Row{},
			undecided(SameWrite),
		},
		"a source with an older write still loses": {
			[]Version{row("a", at(30, "n3")), row("b", at(31, "n3")), row("b", at(31, "n3"))},
			&keyset.Row{Holders: []string{"n2"}},
			Verdict{Winner: 1, By: at(31, "n3"), Losers: []int{0}, Reason: ByPolicy},
		},
		"an unknown time is not an old one": {
			[]Version{row("a", at(keyset.Unknown, "")), row("b", at(1, "n2")), row("b", at(1, "n2"))},
			&keyset.Row{},
			undecided(TimeUnknown),
		},
		"a later deletion wins": {
			[]Version{gone, row("a", at(11, "n1")), gone},
			tombstone(at(12, "n2")),
			Verdict{Winner: -1, By: at(12, "n2"), Losers: []int{1}, Reason: ByDeletion},
		},
		"an earlier deletion loses": {
			[]Version{gone, row("a", at(13, "n3")), gone},
			tombstone(at(12, "n1")),
			Verdict{Winner: 1, By: at(13, "n3"), Losers: []int{0, 2}, Reason: NotReceived},
		},
		"that a survivor lacks a row of the gap does not delete it": {
			[]Version{row("a", at(11, "n1")), gone, row("a", at(11, "n1"))},
			&keyset.Row{Inserted: true},
			undecided(DeletionUnknown),
		},
		"nor that a source lacks it": {
			[]Version{gone, row("a", at(11, "n1")), row("a", at(11, "n1"))},
			&keyset.Row{Holders: []string{"n2"}},
			undecided(DeletionUnknown),
		},
		"an updated row that the laggard lacks stays": {
			[]Version{row("a", at(11, "n1")), gone, row("a", at(11, "n1"))},
			&keyset.Row{Holders: []string{"n2"}},
			Verdict{Winner: 0, By: at(11, "n1"), Losers: []int{1}, Reason: NotReceived},
		},
		"another node's row stays": {
			[]Version{row("a", at(11, "n2")), gone, row("a", at(11, "n2"))},
			&keyset.Row{Inserted: true},
			Verdict{Winner: 0, By: at(11, "n2"), Losers: []int{1}, Reason: NotReceived},
		},
		"a row of the lost node from outside the gap stays": {
			[]Version{row("a", at(9, "n1")), gone, gone},
			&keyset.Row{Inserted: true},
			Verdict{Winner: 0, By: at(9, "n1"), Losers: []int{1, 2}, Reason: NotReceived},
		},
		"a row of the gap that a survivor lacks was not deleted there when an earlier deletion explains it": {
			[]Version{row("a", at(15, "n1")), gone, row("a", at(15, "n1"))},
			&keyset.Row{Inserted: true, Tombstone: &keyset.Stamp{At: 12, Author: "n3"}},
			Verdict{Winner: 0, By: at(15, "n1"), Losers: []int{1}, Reason: NotReceived},
		},
		"a row that lost its unique value is deleted": {
			[]Version{row("a", at(11, "n1")), gone, row("a", at(11, "n1"))},
			&keyset.Row{Inserted: true, LostClash: &keyset.LostClash{Write: at(11, "n1"), To: at(12, "n3")}},
			Verdict{Winner: -1, By: at(12, "n3"), Losers: []int{0, 2}, Reason: UniqueValue},
		},
		"an older version replaces it": {
			[]Version{row("a", at(11, "n1")), row("b", at(5, "n2")), row("a", at(11, "n1"))},
			&keyset.Row{LostClash: &keyset.LostClash{Write: at(11, "n1"), To: at(12, "n3")}},
			Verdict{Winner: 1, By: at(5, "n2"), Losers: []int{0, 2}, Reason: UniqueValue},
		},
		"it is deleted if nobody has another version": {
			[]Version{row("a", at(11, "n1")), row("a", at(11, "n1")), row("a", at(11, "n1"))},
			&keyset.Row{LostClash: &keyset.LostClash{Write: at(11, "n1"), To: at(12, "n3")}},
			Verdict{Winner: -1, By: at(12, "n3"), Losers: []int{0, 1, 2}, Reason: UniqueValue},
		},
		"a later write of the row stays, though the first was left out": {
			[]Version{row("b", at(13, "n1")), gone, row("b", at(13, "n1"))},
			&keyset.Row{Inserted: true, LostClash: &keyset.LostClash{To: at(12, "n3")}},
			Verdict{Winner: 0, By: at(13, "n1"), Losers: []int{1}, Reason: NotReceived},
		},
	} {
		t.Run(name, func(t *testing.T) {
			got := LastUpdateWins.Decide(Situation{Versions: c.versions, Names: names, Watched: true, Touch: c.touch, Lost: lost, Sources: c.touch.Holders})
			if diff := cmp.Diff(c.want, got, cmp.AllowUnexported(Verdict{}, keyset.Stamp{})); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

// TestDecideByPolicy has the survivors n2 and n3; the gap of n1 covers the times 10 to
// 20.
func TestDecideByPolicy(t *testing.T) {
	gone := Version{}
	for name, c := range map[string]struct {
		n2, n3    Version
		tombstone *keyset.Stamp
		// want is the winner by policy: an index, -1 for the deletion.
		want map[Resolution]int
	}{
		"the gap's row against a later one of another's": {
			row("gap", at(11, "n1")), row("other", at(12, "n2")), nil,
			map[Resolution]int{LastUpdateWins: 1, ApplyRemote: 0, KeepLocal: 1, FirstUpdateWins: 0},
		},
		"the gap's row against an earlier one": {
			row("gap", at(11, "n1")), row("other", at(9, "n2")), nil,
			map[Resolution]int{LastUpdateWins: 0, ApplyRemote: 0, KeepLocal: 1, FirstUpdateWins: 1},
		},
		"what a survivor wrote over the gap's row is no conflict": {
			row("home", at(12, "n2")), row("gap", at(11, "n1")), nil,
			map[Resolution]int{LastUpdateWins: 0, ApplyRemote: 0, KeepLocal: 0, FirstUpdateWins: 0},
		},
		"a row of the lost node from before the gap is like any other": {
			row("old", at(9, "n1")), row("other", at(8, "n2")), nil,
			map[Resolution]int{LastUpdateWins: 0, ApplyRemote: 0, KeepLocal: 0, FirstUpdateWins: 1},
		},
		"a row that is only known to be older loses": {
			row("gap", at(11, "n1")), atLatest("old", 9), nil,
			map[Resolution]int{LastUpdateWins: 0, ApplyRemote: 0, KeepLocal: 0, FirstUpdateWins: 0},
		},
		"the gap's deletion against a later row": {
			gone, row("other", at(12, "n2")), &keyset.Stamp{At: 11, Author: "n1"},
			map[Resolution]int{LastUpdateWins: 1, ApplyRemote: -1, KeepLocal: 1, FirstUpdateWins: -1},
		},
		"the gap's deletion against an earlier row": {
			gone, row("other", at(9, "n2")), &keyset.Stamp{At: 11, Author: "n1"},
			map[Resolution]int{LastUpdateWins: -1, ApplyRemote: -1, KeepLocal: 1, FirstUpdateWins: 1},
		},
		"another's deletion against the gap's row": {
			row("gap", at(11, "n1")), gone, &keyset.Stamp{At: 12, Author: "n3"},
			map[Resolution]int{LastUpdateWins: -1, ApplyRemote: 0, KeepLocal: -1, FirstUpdateWins: 0},
		},
		"the source's own deletion follows the gap's row": {
			gone, row("gap", at(11, "n1")), &keyset.Stamp{At: 12, Author: "n2"},
			map[Resolution]int{LastUpdateWins: -1, ApplyRemote: -1, KeepLocal: -1, FirstUpdateWins: -1},
		},
		"all versions of one write rank the same: the source's row wins": {
			row("whole", at(12, "n3")), row("old value", at(12, "n3")), nil,
			map[Resolution]int{LastUpdateWins: 0, ApplyRemote: 0, KeepLocal: 0, FirstUpdateWins: 0},
		},
		"among survivors the later one wins": {
			row("a", at(30, "n3")), row("b", at(31, "n2")), nil,
			map[Resolution]int{LastUpdateWins: 1, ApplyRemote: 1, KeepLocal: 1, FirstUpdateWins: 0},
		},
	} {
		for policy, want := range c.want {
			t.Run(string(policy)+"/"+name, func(t *testing.T) {
				got := policy.Decide(Situation{
					Versions: []Version{c.n2, c.n3}, Names: []string{"n2", "n3"}, Watched: true,
					Touch: &keyset.Row{Tombstone: c.tombstone, Holders: []string{"n2"}}, Sources: []string{"n2"},
					Lost: map[string]keyset.Span{"n1": {First: 10, Last: 20}},
				})
				if got.Winner != want {
					t.Errorf("verdict %+v, want winner %d", got, want)
				}
			})
		}
	}
}

// drawSituation draws versions on the survivors of n1 and sometimes n9.
func drawSituation(t *rapid.T) Situation {
	names := []string{"n2", "n3", "n4", "n5"}
	authors := append([]string{"n1", "n9", ""}, names...)
	drawStamp := rapid.Custom(func(t *rapid.T) keyset.Stamp {
		if rapid.IntRange(0, 9).Draw(t, "known") == 0 {
			return keyset.Stamp{At: keyset.Unknown}
		}
		return at(rapid.Int64Range(1, 5).Draw(t, "at"), rapid.SampledFrom(authors).Draw(t, "author"))
	})
	n := rapid.IntRange(2, 4).Draw(t, "n")
	s := Situation{
		Versions: make([]Version, n), Names: names[:n], Watched: true,
		Touch: &keyset.Row{Inserted: rapid.Bool().Draw(t, "inserted")},
		Lost:  map[string]keyset.Span{"n1": {First: 2, Last: 4}},
	}
	if rapid.Bool().Draw(t, "two lost") {
		s.Lost["n9"] = keyset.Span{First: 1, Last: 3}
	}
	for i, name := range s.Names {
		if rapid.Bool().Draw(t, "present") {
			s.Versions[i] = row(rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "digest"), drawStamp.Draw(t, "stamp"))
			s.Versions[i].Dating = rapid.SampledFrom([]Dating{Exact, Exact, AtLatest}).Draw(t, "dating")
		} else if rapid.Bool().Draw(t, "logged") {
			s.Versions[i] = deleted(drawStamp.Draw(t, "deletion"))
		}
		if rapid.Bool().Draw(t, "holds") {
			s.Touch.Holders = append(s.Touch.Holders, name)
		}
	}
	s.Sources = s.Touch.Holders
	if rapid.Bool().Draw(t, "deleted") {
		by := drawStamp.Draw(t, "tombstone")
		s.Touch.Tombstone = &by
	}
	if rapid.Bool().Draw(t, "left out") {
		s.Touch.LostClash = &keyset.LostClash{Write: drawStamp.Draw(t, "lost"), To: drawStamp.Draw(t, "to")}
	}
	return s
}

// carriedOut returns the survivors' versions after the verdict was written.
func carriedOut(s Situation, d Verdict) []Version {
	result := slices.Clone(s.Versions)
	for _, i := range d.Losers {
		result[i] = (Version{})
		if d.Winner >= 0 {
			result[i] = s.Versions[d.Winner]
		}
	}
	return result
}

// TestDecideMakesEqual: for all versions and policies, writing the verdict makes the
// survivors equal, unless the row is undecided. The result does not depend on the order of the survivors, so not on
// which agent decides, and no other version beats the winner by the policy.
func TestDecideMakesEqual(t *testing.T) {
	policies := []Resolution{LastUpdateWins, ApplyRemote, KeepLocal, Stop, ""}
	rapid.Check(t, func(t *rapid.T) {
		s := drawSituation(t)
		if Equal(s.Versions) {
			return
		}
		policy := rapid.SampledFrom(policies).Draw(t, "policy")
		d := policy.Decide(s)
		result := carriedOut(s, d)
		if Equal(result) == d.Reason.Undecided() {
			t.Fatalf("verdict %+v leaves %+v", d, result)
		}
		order := rapid.Permutation([]int{0, 1, 2, 3}[:len(s.Names)]).Draw(t, "order")
		other := Situation{Touch: s.Touch, Lost: s.Lost, Sources: s.Sources, Watched: true}
		for _, i := range order {
			other.Versions = append(other.Versions, s.Versions[i])
			other.Names = append(other.Names, s.Names[i])
		}
		d2 := policy.Decide(other)
		if again := carriedOut(other, d2); again[0].differs(result[order[0]]) || d2.By != d.By || d2.Reason != d.Reason {
			t.Fatalf("verdict %+v gives %+v, and %+v in the order %v gives %+v", d, result[0], d2, order, again[0])
		}
		for i, v := range s.Versions {
			if d.Winner >= 0 && v.Present && !s.Touch.Beaten(v.Write()) && policy.claim(s, i).beats(policy.claim(s, d.Winner)) {
				t.Fatalf("%+v won over %+v", d, v)
			}
			if d.Winner >= 0 && v.Dated() && v.Stamp == d.By && s.received(i) > s.received(d.Winner) {
				t.Fatalf("%+v won over %+v, which has received more", d, v)
			}
		}
		if policy == LastUpdateWins && d.Winner >= 0 {
			for _, v := range s.Versions {
				// A write that lost a clash loses against all others, whenever it was
				// written.
				if v.Dated() && !s.Touch.Beaten(v.Stamp) && v.Stamp.After(d.By) {
					t.Fatalf("%+v won over the later %+v", d, v)
				}
			}
		}
	})
}

package conflict

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"healer/internal/sql/keyset"
)

// TestYieldsToInsert: at time 12 n2 inserts a row again that n3 still has; n4 is another
// survivor, and n1 is lost.
func TestYieldsToInsert(t *testing.T) {
	t.Parallel()
	comes := at(12, "n2")
	updated := row("c", at(13, "n4"))
	own, provided := insertedBy(at(11, "n3"), updated), insertedBy(comes, updated)
	provided.LogSince = 1
	again := provided
	again.Reinserted = true
	for name, c := range map[string]struct {
		has, theirs Version
		had         bool
		contested   bool
		as          keyset.Stamp // empty: the row stays
	}{
		"deleted by the provider":               {has: row("a", at(11, "n1")), theirs: row("b", comes), had: true, as: at(11, "n1")},
		"and the provider has deleted it again": {has: row("a", at(11, "n1")), had: true, as: at(11, "n1")},
		"written concurrently":                  {has: row("a", at(11, "n3")), theirs: row("b", comes)},
		"got after its own row had gone":        {has: row("a", at(11, "n3")), theirs: insertedBy(at(11, "n3"), row("a", at(11, "n3"))), had: true},
		"got since, and changed":                {has: row("a", at(11, "n3")), theirs: insertedBy(at(10, "n3"), row("c", at(14, "n2"))), had: true},
		"got since, in a way that no log shows": {has: row("a", at(11, "n3")), theirs: row("a", at(11, "n3")), had: true},
		"written over the provider's row":       {has: row("a", at(11, "n1")), theirs: insertedBy(comes, row("a", at(11, "n1"))), had: true, as: at(11, "n1")},
		"and a later row has the key by now":    {has: row("a", at(11, "n1")), theirs: insertedBy(at(14, "n4"), row("d", at(14, "n4"))), had: true, as: at(11, "n1")},
		"written later by the lost node":        {has: row("a", at(11, "n4")), theirs: row("b", comes), had: true, contested: true},
		"changed on top of it":                  {has: row("c", at(13, "n4")), theirs: row("c", at(13, "n4")), as: comes},
		"changed on top of two INSERTs":         {has: own, theirs: provided},
		"changed after a lost DELETE":           {has: own, theirs: again, as: comes},
		"changed, and once more":                {has: row("c", at(13, "n4")), theirs: row("d", at(14, "n2")), had: true, as: comes},
		"later, and nowhere else":               {has: row("c", at(13, "n3")), theirs: row("b", comes)},
		"later, and not had, and a later one":   {has: row("c", at(13, "n3")), theirs: row("b", at(14, "n2"))},
		"changed on top of it by the lost":      {has: row("c", at(13, "n1")), theirs: row("c", at(13, "n1")), had: true},
		"copied here before its INSERT":         {has: row("b", comes), theirs: row("b", comes), had: true, as: comes},
		"a later one of the provider's own":     {has: row("c", at(13, "n2")), theirs: row("c", at(13, "n2")), had: true, as: comes},
		"and the provider has deleted that":     {has: row("c", at(13, "n2")), had: true, as: comes},
		"and the lost node has changed it":      {has: row("c", at(13, "n2")), theirs: row("c", at(13, "n2")), had: true, contested: true},
		"by nobody known":                       {has: row("a", at(11, "")), theirs: row("b", comes), had: true},
		"of unknown time":                       {has: row("a", keyset.Stamp{At: keyset.Unknown}), theirs: row("b", comes), had: true},
		"not there":                             {theirs: row("b", comes)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := BlockedInsert{
				Node: "n3", Provider: "n2", Others: []string{"n4"}, Insert: comes,
				Local: c.has, Remote: c.theirs, Had: c.had, Contested: c.contested,
			}
			as, yes := LastUpdateWins.YieldsToInsert(m, "n1")
			if as != c.as || yes != (c.as != keyset.Stamp{}) {
				t.Errorf("%v as %v, want %v", yes, as, c.as)
			}
			// Under Stop no comparison restores a version that is later than the inserted
			// row, except the provider's own, which will come again.
			if _, yes := Stop.YieldsToInsert(m, "n1"); yes && !comes.After(c.has.Stamp) && c.has.Stamp.Author != "n2" {
				t.Error("the last version is deleted, although conflicts stop")
			}
		})
	}
}

// TestYieldsToUnique: n2 gives a row a unique value that another row of n3 has. n2 has
// had n3's version of that row; n4 is another survivor, and n1 is lost.
func TestYieldsToUnique(t *testing.T) {
	t.Parallel()
	gone := Version{}
	has := row("a", at(11, "n1"))
	for name, c := range map[string]struct {
		theirs, has, others Version
		winner              string       // the survivor whose version n3 gets
		by                  keyset.Stamp // empty: the row stays
	}{
		"deleted by the provider":                {theirs: gone, has: has, by: at(12, "n2")},
		"and another one has it as well":         {theirs: gone, has: has, others: has, by: at(12, "n2")},
		"and the lost node's name is greater":    {theirs: gone, has: row("a", at(11, "n9")), others: row("a", at(11, "n9")), by: at(12, "n2")},
		"and another one has an older one":       {theirs: gone, has: has, others: row("b", at(10, "n4")), by: at(12, "n2")},
		"deleted, but changed later by another":  {theirs: gone, has: has, others: row("b", at(13, "n4")), winner: "n4", by: at(13, "n4")},
		"deleted, but changed later by the lost": {theirs: gone, has: has, others: row("b", at(13, "n1"))},
		"moved by the provider":                  {theirs: row("b", at(13, "n2")), has: has, winner: "n2", by: at(13, "n2")},
		"moved by another":                       {theirs: row("b", at(13, "n4")), has: has, others: row("b", at(13, "n4")), winner: "n4", by: at(13, "n4")},
		"moved, and once more by another":        {theirs: row("b", at(13, "n2")), has: has, others: row("c", at(14, "n4")), winner: "n4", by: at(14, "n4")},
		"moved by the lost node":                 {theirs: row("b", at(13, "n1")), has: has},
		"still there":                            {theirs: has, has: has},
		"older there":                            {theirs: row("b", at(10, "n2")), has: has},
		"by nobody known":                        {theirs: gone, has: row("a", at(11, ""))},
		"of unknown time":                        {theirs: gone, has: row("a", keyset.Stamp{At: keyset.Unknown, Author: "n1"})},
		"moved by nobody known":                  {theirs: row("b", at(13, "")), has: has},
		"not there":                              {theirs: row("b", at(13, "n2"))},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := Situation{
				Names: []string{"n2", "n3", "n4"}, Versions: []Version{c.theirs, c.has, c.others}, Watched: true,
				Touch: &keyset.Row{Holders: []string{"n2"}},
			}
			d, yes := LastUpdateWins.YieldsToUnique(s, "n3", "n2", "n1")
			if yes != (c.by != keyset.Stamp{}) || yes && (d.By != c.by || d.Winner != slices.Index(s.Names, c.winner)) {
				t.Errorf("%v: %+v, want %q by %v", yes, d, c.winner, c.by)
			}
			if _, yes := Stop.YieldsToUnique(s, "n3", "n2", "n1"); yes && c.winner != "" {
				t.Error("conflicts stop, and a row is repaired")
			}
			apart := Situation{Names: s.Names[1:], Versions: s.Versions[1:], Touch: s.Touch}
			if d, yes := LastUpdateWins.YieldsToUnique(apart, "n3", "n2", "n1"); yes {
				t.Errorf("%+v, although what the provider has done reaches nobody", d)
			}
		})
	}
}

// TestYieldsToUniqueLosesNothing: after the row was deleted or replaced, the decision
// about it is the same as before, with or without knowledge of the deletion and in any
// order of the survivors, and the survivor has the version that would have won.
func TestYieldsToUniqueLosesNothing(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := Situation{Names: []string{"n2", "n3", "n4"}, Watched: true, Touch: &keyset.Row{Holders: []string{"n2"}}}
		contents := map[keyset.Stamp]string{}
		for range s.Names {
			by := at(rapid.Int64Range(8, 14).Draw(t, "at"), rapid.SampledFrom([]string{"n1", "n2", "n3", "n4", "n9"}).Draw(t, "author"))
			if contents[by] == "" { // a write has one content
				contents[by] = rapid.SampledFrom([]string{"a", "b"}).Draw(t, "contents")
			}
			v := Version{}
			if rapid.Bool().Draw(t, "present") {
				v = row(contents[by], by)
			}
			s.Versions = append(s.Versions, v)
		}
		r := rapid.SampledFrom([]Resolution{LastUpdateWins, ApplyRemote, FirstUpdateWins, KeepLocal, Stop}).Draw(t, "policy")
		lost := rapid.SampledFrom([]string{"n1", "n9"}).Draw(t, "lost")
		d, yes := r.YieldsToUnique(s, "n3", "n2", lost)

		turned := s
		turned.Names, turned.Versions = slices.Clone(s.Names), slices.Clone(s.Versions)
		slices.Reverse(turned.Names)
		slices.Reverse(turned.Versions)
		back, same := r.YieldsToUnique(turned, "n3", "n2", lost)
		if same != yes || yes && (back.By != d.By || (back.Winner < 0) != (d.Winner < 0)) {
			t.Fatalf("%v %+v, and in the other order %v %+v", yes, d, same, back)
		}
		if !yes {
			return
		}
		had := s.Versions[1].Stamp
		if theirs := s.Versions[0]; theirs.Present && !theirs.Stamp.After(had) {
			t.Fatalf("the provider has %+v, and %+v goes", theirs, had)
		}
		after := s
		after.Versions = slices.Clone(s.Versions)
		if !s.Versions[0].Present {
			after.Versions[0] = deleted(at(had.At+1, "n2")) // as the provider's log shows it
		}
		if d.Winner >= 0 {
			if r == Stop || !d.By.After(had) || d.By.Author == lost || d.Winner == 1 {
				t.Fatalf("%s: %+v for %+v", r, d, had)
			}
			after.Versions[1] = s.Versions[d.Winner]
			if now := r.Decide(after); now.Winner < 0 || now.By != d.By {
				t.Fatalf("%s: %+v; with that in its place: %+v", r, d, now)
			}
			return
		}
		if slices.ContainsFunc(s.Versions, func(v Version) bool { return v.Present && r == LastUpdateWins && v.Stamp.After(had) }) {
			t.Fatalf("%s: %+v, although there is a later one", r, d)
		}
		after.Versions[1] = Version{}
		if !after.Versions[0].Present && !after.Versions[2].Present {
			return // gone
		}
		shown := *s.Touch
		shown.Tombstone = &d.By
		for _, known := range []*keyset.Row{s.Touch, &shown} {
			for _, after.Versions[1] = range []Version{{}, deleted(d.By)} {
				after.Touch = known
				if now := r.Decide(after); now.Winner >= 0 {
					t.Fatalf("%s: %+v; without it: %+v", r, d, now)
				}
			}
		}
	})
}

// TestBlocksApplyLosesNothing: the decision about a row is the same after a blocking
// version was removed, also by an agent that does not know about it.
func TestBlocksApplyLosesNothing(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		stamps := rapid.Custom(func(t *rapid.T) keyset.Stamp {
			return at(rapid.Int64Range(8, 24).Draw(t, "at"), rapid.SampledFrom([]string{"n1", "n2", "n3", "n4"}).Draw(t, "author"))
		})
		s := Situation{
			Names: []string{"n2", "n3", "n4"}, Watched: true,
			Touch: &keyset.Row{Inserted: rapid.Bool().Draw(t, "inserted"), Holders: []string{"n2"}},
			Lost:  map[string]keyset.Span{"n1": {First: 10, Last: 20}},
		}
		contents := map[keyset.Stamp]string{}
		for range s.Names {
			v := Version{Present: rapid.Bool().Draw(t, "present"), Stamp: stamps.Draw(t, "stamp")}
			if contents[v.Stamp] == "" { // a write has one content
				contents[v.Stamp] = rapid.SampledFrom([]string{"a", "b"}).Draw(t, "contents")
			}
			v.Digest = contents[v.Stamp]
			if !v.Present {
				v = Version{}
			}
			s.Versions = append(s.Versions, v)
		}
		if rapid.Bool().Draw(t, "deleted") {
			by := stamps.Draw(t, "tombstone")
			s.Touch.Tombstone = &by
		}
		r := rapid.SampledFrom([]Resolution{LastUpdateWins, ApplyRemote, FirstUpdateWins, KeepLocal}).Draw(t, "policy")
		by, yes := r.BlocksApply(s, "n4", "n1")
		if !yes {
			return
		}
		before := r.Decide(s)
		had := s.Versions[2]
		for _, s.Versions[2] = range []Version{{}, deleted(by)} { // without its log, and with it
			if !s.Versions[0].Present && !s.Versions[1].Present {
				return // gone
			}
			after := r.Decide(s)
			if (before.Winner < 0) != (after.Winner < 0) || after.By != before.By && after.Winner >= 0 {
				t.Fatalf("%s: with n4's %+v by %+v: %+v; without it: %+v", r, had, by, before, after)
			}
			if s.Touch.Tombstone == nil || by.After(*s.Touch.Tombstone) { // as n4's log shows it, should it be a source
				shown := *s.Touch
				shown.Tombstone = &by
				logged := s
				logged.Touch = &shown
				if d := r.Decide(logged); (d.Winner < 0) != (before.Winner < 0) {
					t.Fatalf("%s: with n4's %+v by %+v: %+v; without it, and with its deletion in the log: %+v", r, had, by, before, d)
				}
			}
		}
	})
}

package conflict

import (
	"testing"

	"healer/internal/sql/keyset"
)

func TestSharedNumbersWhereWorkersUpsert(t *testing.T) {
	t.Parallel()
	ann, bob, updated := row("ann", at(10, "n1")), row("bob", at(20, "n2")), row("bobby", at(30, "n3"))
	// over is the version has on a node whose WAL shows the INSERT of first.
	over := func(first, has Version) Version {
		has.Log = &RowLog{Writers: []string{first.Stamp.Author, has.Stamp.Author}}
		return loggedSince(5, insertedBy(first.Stamp, has))
	}
	repaired, reused := over(bob, ann), over(bob, ann)
	repaired.Repaired, reused.Reinserted = true, true
	for name, c := range map[string]struct {
		n1, n2, n3 Version
		shared     bool
	}{
		"swapped":                        {over(ann, bob), over(bob, ann), over(ann, bob), true},
		"each keeps its own":             {over(ann, ann), over(bob, bob), over(ann, ann), true},
		"one was updated since":          {over(ann, updated), over(bob, ann), over(ann, updated), true},
		"only a third node has one":      {over(ann, bob), over(bob, bob), over(bob, ann), true},
		"one INSERT has left the WAL":    {loggedSince(15, bob), over(bob, updated), loggedSince(15, bob), true},
		"both INSERTs have left the WAL": {loggedSince(25, bob), loggedSince(25, ann), loggedSince(25, bob), true},

		"updates of one record":         {over(ann, updated), over(ann, bob), over(ann, bob), false},
		"updates of an old record":      {loggedSince(5, bob), loggedSince(5, ann), loggedSince(5, bob), false},
		"a copy of the table":           {over(ann, ann), over(ann, ann), over(bob, updated), false},
		"an operator has made them one": {over(ann, bob), repaired, over(ann, bob), false},
		"the key was used again":        {over(ann, bob), reused, over(ann, bob), false},
	} {
		s := Situation{Names: []string{"n1", "n2", "n3"}, Versions: []Version{c.n1, c.n2, c.n3}, Touch: &keyset.Row{}}
		for i := range s.Versions {
			s.Versions[i].Upserts = true
		}
		for i := range 2 {
			s.Versions[i].Sequence, s.Versions[i].InSeries = "s", true
		}
		for _, r := range []Resolution{LastUpdateWins, FirstUpdateWins, ApplyRemote, KeepLocal} {
			if d := r.Decide(s); (d.Reason == SharedSequence) != c.shared || !r.Disputed(s) {
				t.Errorf("%s under %s: %+v, disputed: %v", name, r, d, r.Disputed(s))
			}
		}
		if c.shared && s.Overwritten(at(40, "n1")) {
			t.Errorf("%s: a write of one record is put back over the other", name)
		}
	}
}

// The lost n1's older INSERT has reached n3 as an UPDATE, which does not prove that n1 had seen the row of n2.
func TestUpsertProvesNoOrder(t *testing.T) {
	t.Parallel()
	early, late := at(10, "n1"), at(20, "n2")
	for upserts, want := range map[bool]keyset.Stamp{false: early, true: late} {
		n3 := insertedBy(late, row("a", early))
		n3.Upserts, n3.Log = upserts, &RowLog{Order: []Precedence{{Earlier: late, Later: early, ByInsert: true}}}
		s := Situation{Names: []string{"n2", "n3"}, Versions: []Version{row("b", late), n3}, Touch: &keyset.Row{}}
		if d := LastUpdateWins.Decide(s); d.By != want {
			t.Errorf("upserts %v: %+v", upserts, d)
		}
	}
}

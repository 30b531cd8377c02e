package duplicate

import (
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
)

// n1 deletes its own row while the duplicate is being settled. That must not cost n2's row with the same key.
func TestDeletionOfTheOtherRow(t *testing.T) {
	t.Parallel()
	bob := conflict.Version{Present: true, Digest: "bob", Stamp: keyset.Stamp{At: 5, Author: "n2"}}
	backlog := new(Settlement).Backlog("n2", "n1", 0)
	if r := backlog.decideKey(&wal.Binding{Rel: &wal.Relation{}}, keyset.Key{"1"}, map[string]conflict.Rival{"n2": {Version: bob}}, naming{}); !r.Wins {
		t.Errorf("n1 does not get the row: %+v", r)
	}

	// On n3 an apply worker has brought the deletion after the rows were exchanged.
	deleted := conflict.Version{Absence: conflict.Logged, Stamp: keyset.Stamp{At: 9, Author: "n1"}, LogSince: 1}
	s := conflict.Situation{Names: []string{"n1", "n2", "n3"}, Versions: []conflict.Version{bob, bob, deleted}, Touch: &keyset.Row{}, Strict: true, Duplicate: true}
	if d := conflict.LastUpdateWins.Decide(s); d.Winner < 0 || len(d.Losers) != 1 {
		t.Errorf("n3 does not get it back: %+v", d)
	}
	s.Versions[0] = deleted
	if d := conflict.LastUpdateWins.Decide(s); d.Reason != conflict.ByDeletion {
		t.Errorf("n1 has deleted that very row: %+v", d)
	}
}

// Two orders that an application has given one number are two things: the lines of one must not pass to the other.
func TestOnlyAKeyThatNamesPassesChildrenOn(t *testing.T) {
	t.Parallel()
	rows := map[string]conflict.Rival{
		"n1": {Version: conflict.Version{Present: true, Digest: "ann", Stamp: keyset.Stamp{At: 5, Author: "n1"}}, Referrer: "public.lines on n1"},
		"n2": {Version: conflict.Version{Present: true, Digest: "bob", Stamp: keyset.Stamp{At: 6, Author: "n2"}}},
	}
	backlog := new(Settlement).Backlog("n2", "n1", 0)
	for _, named := range []bool{true, false} {
		if r := backlog.decideKey(&wal.Binding{Rel: &wal.Relation{}}, keyset.Key{"1"}, rows, naming{oneThing: named}); r.Wins != named || (r.Stop == nil) != named {
			t.Errorf("named %t: %+v", named, r)
		}
	}
}

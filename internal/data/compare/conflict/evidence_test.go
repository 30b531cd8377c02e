package conflict

import (
	"slices"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"healer/internal/sql/keyset"
)

func atLatest(digest string, t int64) Version {
	return Version{Present: true, Digest: digest, Stamp: at(t, ""), Dating: AtLatest}
}

func deleted(by keyset.Stamp) Version { return Version{Absence: Logged, Stamp: by} }

func loggedSince(t int64, v Version) Version {
	v.LogSince = t
	return v
}

func TestReasons(t *testing.T) {
	t.Parallel()
	gone, written := Version{}, row("new", at(20, "n1"))
	converted := row("converted", written.Stamp)
	converted.Rewritten = true
	parted := []Parting{{Holder: "n1", Author: "n1", At: 10}}
	for name, c := range map[string]struct {
		n1, n2   Version
		partings []Parting
		winner   int
		why      Reason
	}{
		"a rewrite after the write":                 {written, atLatest("old", 30), nil, -1, TimeUnknown},
		"a rewrite before the write":                {written, atLatest("old", 19), nil, 0, ByPolicy},
		"both rewritten":                            {atLatest("new", 30), atLatest("old", 31), nil, -1, TimeUnknown},
		"a migration on one node":                   {written, converted, nil, -1, SameWrite},
		"a later deletion":                          {written, deleted(at(21, "n2")), nil, -1, ByDeletion},
		"an earlier deletion that came late":        {deleted(at(19, "n2")), written, nil, 1, ByPolicy},
		"a deletion before a rewrite":               {deleted(at(20, "n1")), atLatest("old", 30), nil, -1, TimeUnknown},
		"the author lacks its row":                  {gone, written, nil, 1, AssumedMissing},
		"no deletion in the log since the write":    {written, loggedSince(15, gone), nil, 0, NotReceived},
		"the log begins after the write":            {written, loggedSince(25, gone), nil, 0, AssumedMissing},
		"gone with its partition":                   {written, Version{Absence: Unlogged}, nil, -1, DeletionUnknown},
		"older than the parting":                    {gone, row("old", at(5, "n2")), parted, -1, AssumedChange},
		"and the log shows no change since":         {gone, loggedSince(8, row("old", at(5, "n2"))), parted, -1, OnlyChange},
		"but the node never got it":                 {loggedSince(2, gone), row("old", at(5, "n2")), parted, 1, NotReceived},
		"its author lost it to an older deletion":   {deleted(at(19, "n2")), written, []Parting{{Holder: "n1", Of: "n1", At: keyset.Unknown}}, 1, ByPolicy},
		"written since the parting":                 {gone, row("new", at(15, "n2")), parted, 1, NotReceived},
		"no time is not older than the parting":     {gone, atLatest("new", keyset.Unknown), parted, 1, AssumedMissing},
		"only one may be written since the parting": {atLatest("new", 30), loggedSince(8, atLatest("old", 8)), parted, 0, OnlyChange},
		"both may be":                               {atLatest("old", 30), row("new", at(15, "n2")), parted, -1, TimeUnknown},
	} {
		s := Situation{Names: []string{"n1", "n2"}, Versions: []Version{c.n1, c.n2}, Touch: &keyset.Row{}, Partings: c.partings}
		if d := LastUpdateWins.Decide(s); d.Winner != c.winner || d.Reason != c.why {
			t.Errorf("%s: %+v, want %d because of %s", name, d, c.winner, c.why)
		}
		open := c.why.Assumed() || c.why.Undecided()
		s.Strict = true
		if d := LastUpdateWins.Decide(s); d.Reason.Undecided() != open || (len(d.Losers) == 0) != open {
			t.Errorf("%s, without assumptions: %+v", name, d)
		}
		s.Prefer = "n2"
		if d := LastUpdateWins.Decide(s); (d.Reason == Chosen) != open || open && !slices.Equal(d.Losers, []int{0}) {
			t.Errorf("%s, with n2 preferred: %+v", name, d)
		}
	}
}

// Each node has stopped at some point of a row's true history, and has lost some of what it knew about
// that. Whatever is decided without an assumption is the latest state that any of them has; with all logs,
// it is decided.
func TestNoWrongVersionWins(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := Situation{Names: []string{"n1", "n2", "n3"}, Touch: &keyset.Row{}, Strict: true}
		truth := []Version{{}}
		for i := range int64(4) {
			by := at(10*(i+1), rapid.SampledFrom(s.Names).Draw(t, "author"))
			truth = append(truth, rapid.SampledFrom([]Version{row(strconv.FormatInt(i, 10), by), deleted(by)}).Draw(t, "change"))
		}
		newest, whole := 0, true
		for range s.Names {
			i, since := rapid.IntRange(0, 4).Draw(t, "state"), rapid.SampledFrom([]int64{0, 5, 5, 25, 45}).Draw(t, "log")
			v := truth[i]
			switch logged := since != 0 && since < v.Stamp.At; {
			case logged:
			case !v.Present:
				v = Version{}
			case rapid.Bool().Draw(t, "rewritten"):
				v = atLatest(v.Digest, rapid.SampledFrom([]int64{keyset.Unknown, v.Stamp.At, v.Stamp.At + 15, 99}).Draw(t, "stored"))
			}
			s.Versions, newest, whole = append(s.Versions, loggedSince(since, v)), max(newest, i), whole && since == 5
		}
		if Equal(s.Versions) {
			return
		}
		switch d := LastUpdateWins.Decide(s); {
		case d.Reason.Undecided() && whole:
			t.Fatalf("%+v is undecided", s.Versions)
		case !d.Reason.Undecided() && slices.ContainsFunc(carriedOut(s, d), truth[newest].differs):
			t.Fatalf("%+v of %+v, but the latest is %+v", d, s.Versions, truth[newest])
		}
	})
}

func TestConfirm(t *testing.T) {
	t.Parallel()
	of := func(d Dating, author string) Version { return Version{Present: true, Stamp: at(5, author), Dating: d} }
	for _, c := range []struct {
		own, other Version
		dated      bool
	}{
		{of(Unconfirmed, "n1"), of(Unconfirmed, "n1"), true},
		{of(Unconfirmed, "n1"), of(Exact, "n2"), false},
		{of(Unconfirmed, "n1"), of(AtLatest, "n1"), false},
		{of(AtLatest, "n1"), of(Exact, "n1"), false},
	} {
		both := []Version{c.own, c.other}
		Confirm(both)
		if both[0].Dated() != c.dated {
			t.Errorf("%+v beside %+v: dated is %v", c.own, c.other, !c.dated)
		}
	}
}

func TestMeets(t *testing.T) {
	t.Parallel()
	policies := []Resolution{LastUpdateWins, ApplyRemote, KeepLocal, FirstUpdateWins, Stop}
	for name, c := range map[string]struct {
		insert bool
		row    Version
		want   [5]Meeting
	}{
		"update of an earlier row":         {false, row("a", at(9, "n2")), [5]Meeting{}},
		"update of the node's own row":     {false, row("a", at(11, "n1")), [5]Meeting{}},
		"update of a row older than a log": {false, atLatest("a", 9), [5]Meeting{}},
		"update of a later row":            {false, row("a", at(11, "n2")), [5]Meeting{Yields, Overwrites, Yields, Overwrites, Stops}},
		"update of a rewritten row":        {false, atLatest("a", 11), [5]Meeting{Overwrites, Overwrites, Overwrites, Overwrites, Stops}},
		"insert over an earlier row":       {true, row("a", at(9, "n2")), [5]Meeting{Overwrites, Overwrites, Yields, Yields, Stops}},
		"insert of a key a second time":    {true, row("a", at(9, "n1")), [5]Meeting{Overwrites, Overwrites, Yields, Yields, Stops}},
		"insert that a repair has brought": {true, row("a", at(10, "n1")), [5]Meeting{}},
		"insert over a later row":          {true, row("a", at(11, "n2")), [5]Meeting{Yields, Overwrites, Yields, Overwrites, Stops}},
	} {
		for i, policy := range policies {
			if got, _ := policy.Meets(c.insert, at(10, "n1"), c.row); got != c.want[i] {
				t.Errorf("%s under %s: %d, want %d", name, policy, got, c.want[i])
			}
		}
	}
}

// The laggard has copied its table, with a row that the lost node may have deleted.
func TestNoRowOfUnknownAgeIsPutOnTheSource(t *testing.T) {
	t.Parallel()
	d := LastUpdateWins.Decide(Situation{
		Names: []string{"n2", "n3"}, Versions: []Version{atLatest("old", 30), {}}, Touch: &keyset.Row{},
		Sources: []string{"n3"}, Partings: []Parting{{Holder: "n3", Author: "n1", At: 10}},
	})
	if d.Reason != DeletionUnknown {
		t.Errorf("%+v", d)
	}
}

func TestWriterOfARowThatWasConvertedApartWins(t *testing.T) {
	t.Parallel()
	// The writer is n1, and n2 the source of the recovery.
	for name, c := range map[string]struct {
		change func(n1, n2 *Version)
		winner int
	}{
		"converted twice on the other node": {func(_, n2 *Version) { n2.Rewritten = true }, 0},
		"not converted on the other node":   {func(n1, _ *Version) { n1.Rewritten = true }, 0},
		"the writer may lack a TOAST value": {func(n1, _ *Version) { n1.Rewritten, n1.Partial = true, true }, -1},
		"the writer has not run that DDL":   {func(n1, n2 *Version) { n1.Migrated, n2.Rewritten = 5, true }, -1},
	} {
		n1, n2 := row("own", at(20, "n1")), row("other", at(20, "n1"))
		n1.Upserts, n1.Migrated, n2.Upserts, n2.Migrated = true, 10, true, 10
		c.change(&n1, &n2)
		s := Situation{Names: []string{"n1", "n2"}, Versions: []Version{n1, n2}, Touch: &keyset.Row{}, Sources: []string{"n2"}}
		if d := LastUpdateWins.Decide(s); d.Winner != c.winner || d.Reason.Undecided() != (c.winner < 0) {
			t.Errorf("%s: %+v, want the winner %d", name, d, c.winner)
		}
	}
}

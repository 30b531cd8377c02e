package conflict

import (
	"testing"

	"healer/internal/sql/keyset"
)

func TestTailIsJudged(t *testing.T) {
	t.Parallel()
	by := func(author string, at int64) Version {
		return Version{Present: true, Stamp: keyset.Stamp{At: at, Author: author}}
	}
	changes := func(now ...Version) (tx TailTransaction) {
		for _, v := range now {
			tx.Rows = append(tx.Rows, TailRow{Existed: true, Now: v})
		}
		return tx
	}
	inserts := func(now Version) TailTransaction { return TailTransaction{Rows: []TailRow{{Now: now}}} }
	for name, c := range map[string]struct {
		tx   TailTransaction
		want Obstacle
	}{
		"its own earlier write":            {changes(by("n1", 50)), ""},
		"an earlier write of its tail":     {changes(by("n1", 150)), ""},
		"another's write that it had":      {changes(by("n2", 99)), ""},
		"a frozen row":                     {changes(by("", keyset.Unknown)), ""},
		"the first write that it lacked":   {changes(by("n2", 100)), WrittenSince},
		"a write of an unknown author":     {changes(by("", 150)), WrittenSince},
		"one of two rows":                  {changes(by("n1", 50), by("n3", 150)), WrittenSince},
		"a deleted row":                    {changes(Version{}), WrittenSince},
		"a free key":                       {inserts(Version{}), ""},
		"a key that is taken":              {inserts(by("n2", 150)), WrittenSince},
		"a key that has long been taken":   {inserts(by("n1", 50)), WrittenSince},
		"as many changes as there may be":  {TailTransaction{Changes: mostTailChanges, Bytes: mostTailBytes}, ""},
		"too many changes":                 {TailTransaction{Changes: mostTailChanges + 1}, TooLarge},
		"too many bytes":                   {TailTransaction{Bytes: mostTailBytes + 1}, TooLarge},
		"a TRUNCATE":                       {TailTransaction{Truncates: true}, Truncates},
		"a table that was altered earlier": {TailTransaction{Altered: 99}, ""},
		"a table that was altered since":   {TailTransaction{Altered: 101}, OtherShape},
	} {
		if got := (Tail{Node: "n1", Since: 100}).Judge(c.tx); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

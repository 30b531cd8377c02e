package unblock

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
)

func wrote(at int64, author string) keyset.Stamp { return keyset.Stamp{At: at, Author: author} }

func has(digest string, s keyset.Stamp) conflict.Version {
	return conflict.Version{Present: true, Digest: digest, Stamp: s}
}

// TestBlocksApply has three survivors, n2 to n4; n1 is lost, and its gap covers the times
// 10 to 20. The workers of n4 fail.
func TestBlocksApply(t *testing.T) {
	t.Parallel()
	gone, gap, deletion := conflict.Version{}, has("a", wrote(11, "n1")), wrote(12, "n3")
	for name, c := range map[string]struct {
		versions []conflict.Version
		touch    keyset.Row
		by       keyset.Stamp // empty: the row stays
	}{
		"inserted again":                         {[]conflict.Version{has("b", wrote(12, "n2")), gap, gap}, keyset.Row{}, gap.Stamp},
		"inserted again with the same contents":  {[]conflict.Version{has("a", wrote(12, "n2")), gap, gap}, keyset.Row{}, gap.Stamp},
		"inserted again by another laggard":      {[]conflict.Version{gap, has("b", wrote(12, "n3")), gap}, keyset.Row{}, gap.Stamp},
		"inserted again by two":                  {[]conflict.Version{has("b", wrote(12, "n2")), has("c", wrote(13, "n3")), gap}, keyset.Row{}, gap.Stamp},
		"another one's version, and a later one": {[]conflict.Version{has("b", wrote(13, "n2")), has("b", wrote(13, "n2")), has("c", wrote(12, "n3"))}, keyset.Row{}, wrote(12, "n3")},
		"another one's version, and an earlier":  {[]conflict.Version{has("b", wrote(12, "n2")), has("b", wrote(12, "n2")), has("c", wrote(13, "n3"))}, keyset.Row{}, keyset.Stamp{}},
		"deleted by the source":                  {[]conflict.Version{{Absence: conflict.Logged, Stamp: deletion}, gap, gap}, keyset.Row{Holders: []string{"n2"}}, deletion},
		"missing there for no known reason":      {[]conflict.Version{gone, gap, gap}, keyset.Row{Inserted: true, Holders: []string{"n2"}}, keyset.Stamp{}},
		"a deletion in the log":                  {[]conflict.Version{gap, gap, gap}, keyset.Row{Tombstone: &deletion}, keyset.Stamp{}},
		"a deletion in the log, and it is gone":  {[]conflict.Version{gone, gap, gap}, keyset.Row{Holders: []string{"n2"}, Tombstone: &deletion}, wrote(12, "n3")},
		"missing where the gap is missing":       {[]conflict.Version{gap, gone, gap}, keyset.Row{Inserted: true, Holders: []string{"n2"}}, keyset.Stamp{}},
		"a later write of the lost node":         {[]conflict.Version{has("b", wrote(12, "n1")), gap, gap}, keyset.Row{}, keyset.Stamp{}},
		"equal":                                  {[]conflict.Version{gap, gap, gap}, keyset.Row{Inserted: true}, keyset.Stamp{}},
		"not there":                              {[]conflict.Version{gap, gap, gone}, keyset.Row{Inserted: true}, keyset.Stamp{}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := &bykey.Verifier{Touched: keyset.New()}
			v.Touched.Committed("n1", 10)
			v.Touched.Committed("n1", 20)
			names := []string{"n2", "n3", "n4"}
			on := make([]*bykey.Replica, len(names))
			for i, n := range names {
				on[i] = &bykey.Replica{Survivor: &bykey.Survivor{Node: n}}
			}
			s := &bykey.Suspect{Table: &bykey.Compared{On: on, Names: names}, Touch: &c.touch, Dated: c.versions}
			by, got := conflict.LastUpdateWins.BlocksApply(evidence(v, s, 2), "n4", "n1")
			if by != c.by || got != (by != keyset.Stamp{}) {
				t.Errorf("%v by %v, want by %v", got, by, c.by)
			}
		})
	}
}

// TestMeanwhile: no look is running when Meanwhile returns, and the looks do not delay
// the wait.
func TestMeanwhile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		failed, looks, under := errors.New("as it ended"), 0, false
		err := Meanwhile(t.Context(), func(context.Context) error {
			<-time.After(3*freeEvery + freeEvery/2)
			return failed
		}, func(ctx context.Context) {
			looks++
			under = true
			<-ctx.Done()
			under = false
		})
		if !errors.Is(err, failed) || looks != 1 || under {
			t.Errorf("it ended with %v after %d looks, one of them still under way: %v", err, looks, under)
		}
	})
}

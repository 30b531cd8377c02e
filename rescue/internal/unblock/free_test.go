package unblock

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"healer/rescue/internal/decide"
	"healer/rescue/internal/rows"
	"healer/rescue/internal/touch"
)

func wrote(at int64, author string) touch.Stamp { return touch.Stamp{At: at, Author: author} }

func has(digest string, s touch.Stamp) decide.Version {
	return decide.Version{Present: true, Digest: digest, Stamp: s}
}

// TestBlocksApply has three survivors, n2 to n4; n1 is lost, and its gap covers the times
// 10 to 20. The workers of n4 fail.
func TestBlocksApply(t *testing.T) {
	t.Parallel()
	gone, gap, deletion := decide.Version{}, has("a", wrote(11, "n1")), wrote(12, "n3")
	for name, c := range map[string]struct {
		versions []decide.Version
		touch    touch.Row
		by       touch.Stamp // empty: the row stays
	}{
		"inserted again":                         {[]decide.Version{has("b", wrote(12, "n2")), gap, gap}, touch.Row{}, gap.Stamp},
		"inserted again with the same contents":  {[]decide.Version{has("a", wrote(12, "n2")), gap, gap}, touch.Row{}, gap.Stamp},
		"inserted again by another laggard":      {[]decide.Version{gap, has("b", wrote(12, "n3")), gap}, touch.Row{}, gap.Stamp},
		"inserted again by two":                  {[]decide.Version{has("b", wrote(12, "n2")), has("c", wrote(13, "n3")), gap}, touch.Row{}, gap.Stamp},
		"another one's version, and a later one": {[]decide.Version{has("b", wrote(13, "n2")), has("b", wrote(13, "n2")), has("c", wrote(12, "n3"))}, touch.Row{}, wrote(12, "n3")},
		"another one's version, and an earlier":  {[]decide.Version{has("b", wrote(12, "n2")), has("b", wrote(12, "n2")), has("c", wrote(13, "n3"))}, touch.Row{}, touch.Stamp{}},
		"deleted by the source":                  {[]decide.Version{{Absence: decide.Logged, Stamp: deletion}, gap, gap}, touch.Row{Holders: []string{"n2"}}, deletion},
		"missing there for no known reason":      {[]decide.Version{gone, gap, gap}, touch.Row{Inserted: true, Holders: []string{"n2"}}, touch.Stamp{}},
		"a deletion in the log":                  {[]decide.Version{gap, gap, gap}, touch.Row{Tombstone: &deletion}, touch.Stamp{}},
		"a deletion in the log, and it is gone":  {[]decide.Version{gone, gap, gap}, touch.Row{Holders: []string{"n2"}, Tombstone: &deletion}, wrote(12, "n3")},
		"missing where the gap is missing":       {[]decide.Version{gap, gone, gap}, touch.Row{Inserted: true, Holders: []string{"n2"}}, touch.Stamp{}},
		"a later write of the lost node":         {[]decide.Version{has("b", wrote(12, "n1")), gap, gap}, touch.Row{}, touch.Stamp{}},
		"equal":                                  {[]decide.Version{gap, gap, gap}, touch.Row{Inserted: true}, touch.Stamp{}},
		"not there":                              {[]decide.Version{gap, gap, gone}, touch.Row{Inserted: true}, touch.Stamp{}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := &rows.Verifier{Touched: touch.New()}
			v.Touched.Committed("n1", 10)
			v.Touched.Committed("n1", 20)
			names := []string{"n2", "n3", "n4"}
			on := make([]*rows.Replica, len(names))
			for i, n := range names {
				on[i] = &rows.Replica{Survivor: &rows.Survivor{Node: n}}
			}
			s := &rows.Suspect{Table: &rows.Compared{On: on, Names: names}, Touch: &c.touch, Dated: c.versions}
			by, got := decide.LastUpdateWins.BlocksApply(evidence(v, s, 2), "n4", "n1")
			if by != c.by || got != (by != touch.Stamp{}) {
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

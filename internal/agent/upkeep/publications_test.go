package upkeep

import (
	"testing"
	"testing/synctest"
	"time"

	"healer/topology"
)

// Publications are checked again when a definition has changed somewhere, when a node comes or goes,
// and after a while.
func TestPublicationsAreCheckedAfterAChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ends := func(n2 topology.LSN) map[string]topology.LSN { return map[string]topology.LSN{"n1": 1, "n2": n2} }
		changes := func(n2 int64) map[string]int64 { return map[string]int64{"n1": 7, "n2": n2} }
		const publicationsEvery = 10 * time.Second
		var c publicationCheck
		for i, step := range []struct {
			ends    map[string]topology.LSN
			changes map[string]int64
			after   time.Duration
			want    bool
		}{
			{ends(1), changes(1), 0, true},
			{ends(1), changes(2), publicationsEvery, false}, // not even asked
			{ends(2), changes(1), publicationsEvery, false}, // rows were written
			{ends(3), changes(2), publicationsEvery, true},
			{nil, map[string]int64{"n1": 7}, publicationsEvery, true}, // n2 is away
			{nil, map[string]int64{"n1": 7}, publicationsEvery, false},
			{nil, changes(2), publicationsEvery, true},
			{nil, changes(2), publicationsEvery, false},
			{ends(5), changes(2), unchangedPublications, true},
			{ends(5), changes(2), unchangedPublications - time.Second, false},
			{ends(5), changes(2), time.Second, true},
		} {
			<-time.After(step.after)
			if got := c.due(step.ends, func() map[string]int64 { return step.changes }); got != step.want {
				t.Errorf("step %d: due is %v", i, got)
			}
		}
	})
}

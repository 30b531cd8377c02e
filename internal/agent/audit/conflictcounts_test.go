package audit

import (
	"slices"
	"testing"
	"time"

	"healer/api"
	"healer/topology"
)

func TestConflictsOfTheLastHour(t *testing.T) {
	t.Parallel()
	var c conflictCounts
	begin, jobs := time.Now(), topology.TableName{Schema: "public", Name: "job"}
	c.add(map[topology.TableName]int64{jobs: 3}, begin)
	c.add(map[topology.TableName]int64{jobs: 4}, begin.Add(30*time.Minute))
	for _, step := range []struct {
		after  time.Duration
		recent int64
	}{{59 * time.Minute, 7}, {61 * time.Minute, 4}, {2 * time.Hour, 0}} {
		want := []api.TableConflicts{{Table: "public.job", Node: "n1", Total: 7, LastHour: step.recent}}
		if got := c.shown("n1", begin.Add(step.after)); !slices.Equal(got, want) {
			t.Errorf("after %s: %+v, want %+v", step.after, got, want)
		}
	}
}

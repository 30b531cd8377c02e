package delivery

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"healer/internal/mesh"
	"healer/postgres"
	"healer/topology"
)

// Each comparison fails after a minute, as if it had waited for a link.
func TestFailedComparisonIsRepeatedSoon(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var minutes []int
		w := &Watch{held: map[topology.TableName]bool{}, o: Options{
			Mesh: func() (*mesh.Group, bool) { return nil, true }, Save: func(Saved) {},
			Compare: func(ctx context.Context, _ topology.TableName) (int64, error) {
				minutes = append(minutes, int(time.Since(start).Minutes()))
				return 0, errors.Join(postgres.Pause(ctx, time.Minute), errors.New("its columns were altered"))
			},
		}}
		w.miss(topology.TableName{Schema: "public", Name: "a"}, "n2", "it was renamed", start)
		for time.Since(start) < 75*time.Minute {
			if w.compare(t.Context()) == nil {
				_ = postgres.Pause(t.Context(), time.Second) // the test's context does not end
			}
		}
		if want := []int{0, 1, 3, 7, 15, 31, 51, 71}; !slices.Equal(minutes, want) {
			t.Errorf("compared in the minutes %v, want %v", minutes, want)
		}
	})
}

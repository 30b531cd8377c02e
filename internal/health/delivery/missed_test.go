package delivery

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"healer/internal/mesh"
	"healer/internal/sql/schema"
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

func TestTheJournalIsNotMissed(t *testing.T) {
	t.Parallel()
	w := &Watch{}
	w.miss(schema.Journal(), "n2", "its subscription did not include the table", time.Now())
	if len(w.saved.Missed) > 0 {
		t.Errorf("%+v", w.saved.Missed)
	}
}

func TestAMigrationPutsAFindingOff(t *testing.T) {
	t.Parallel()
	for lasts, want := range map[time.Duration]time.Duration{0: 15 * time.Second, 21 * time.Second: 35 * time.Second, time.Hour: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			start, found := time.Now(), false
			w := &Watch{patience: 15 * time.Second, o: Options{
				Migrating: func() bool { return time.Since(start) < lasts }, Report: func(all []topology.Finding) { found = len(all) > 0 },
			}}
			w.miss(topology.TableName{Schema: "public", Name: "a"}, "n2", "it is new", start)
			for w.report(); !found && time.Since(start) < time.Hour; w.report() {
				_ = postgres.Pause(t.Context(), time.Second) // the test's context does not end
			}
			if got := time.Since(start); got != want {
				t.Errorf("with a migration of %s it is a finding after %s, want %s", lasts, got, want)
			}
		})
	}
}

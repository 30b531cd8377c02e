package reconcile

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestFailedChoreIsReportedWhileItIsDue(t *testing.T) {
	t.Parallel()
	results := map[string]error{}
	var started []func()
	s := new(Scheduler)
	s.Note = func(job string, err error) { results[job] = err }
	s.Go = func(run func()) { started = append(started, run) }
	denied := errors.New("permission denied")
	fail := func() error { return denied }
	due := []chore{{name: "now", do: fail}, {name: "late", background: true, do: fail}}

	s.attempt(t.Context(), due)
	s.attempt(t.Context(), due)
	if !errors.Is(results["now"], denied) || len(started) != 1 {
		t.Fatalf("results are %v, and %d chores were started", results, len(started))
	}
	s.attempt(t.Context(), nil)
	started[0]()
	if results["now"] != nil || !errors.Is(results["late"], denied) {
		t.Fatalf("results are %v", results)
	}
	s.attempt(t.Context(), nil)
	if results["late"] != nil {
		t.Errorf("a chore that failed when it was no longer due is still reported: %v", results)
	}
}

func TestFailedChoreIsReportedBeforeItsPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		reports := make(chan error, 3)
		s := new(Scheduler)
		s.Note = func(_ string, err error) { reports <- err }
		s.Go = func(run func()) { go run() }
		fail := func() error { return errors.New("permission denied") }
		due := []chore{{name: "alter", background: true, do: fail, againAfter: time.Minute}}

		for pass, want := range []int{1, 1, 2} {
			s.attempt(t.Context(), due)
			synctest.Wait()
			if len(reports) != want {
				t.Errorf("%d failures are reported after pass %d, want %d", len(reports), pass, want)
			}
			<-time.After(40 * time.Second)
		}
	})
}

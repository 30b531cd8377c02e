package main

import (
	"path/filepath"
	"testing"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

func TestVerdictsAreTimedAndTallied(t *testing.T) {
	t.Parallel()
	const lines = `time=2026-01-01T00:00:00.000Z level=INFO msg=verdict node=n3 life=failed
time=2026-01-01T00:00:00.500Z level=INFO msg=verdict node=n3 life=up
time=2026-01-01T00:00:01.040Z level=INFO msg=verdict node=n1 component=detector node=n2 life=failed condition=a
time=2026-01-01T00:00:03.000Z level=INFO msg=verdict node=n1 component=detector node=n2 life=failed condition=b
`
	log := filepath.Join(t.TempDir(), "n1.log")
	if err := bench.Write(log, []byte(lines)); err != nil {
		t.Fatal(err)
	}
	began := time.Date(2026, 1, 1, 0, 0, 1, 0, time.UTC)
	if at, err := heldSince(log, "n2", failed); err != nil || at.Sub(began) != 40*time.Millisecond {
		t.Errorf("n2 has failed since %v, %v; want the first of its verdicts", at, err)
	}
	if _, err := heldSince(log, "n3", failed); err == nil {
		t.Error("a verdict counts that was taken back")
	}
	for lost, wrong := range map[string]int{"n2": 0, "n1": 1, "": 1} {
		g := group{map[string]string{"n1": log}, &figures.Outcome{}}
		if err := g.tally(lost, began); err != nil || g.outcome.Wrong != wrong {
			t.Errorf("%q is lost: %+v, %v; want %d wrong", lost, g.outcome, err, wrong)
		}
	}
}

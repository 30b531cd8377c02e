package keeper

import (
	"slices"
	"testing"
	"time"

	"healer/topology"
)

const mib = 1 << 20

// A slot that follows the end of the log, which grows by 10 MiB between two readings.
func TestSlotsCrossALongTransactionInOneMove(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		oldest []uint32
		apart  time.Duration
		want   []topology.LSN
	}{
		"none is open":    {[]uint32{0, 0, 0, 0, 0, 0}, time.Second, []topology.LSN{10, 20, 30, 40, 50, 60}},
		"short ones":      {[]uint32{7, 7, 7, 8, 8, 8}, time.Second, []topology.LSN{10, 20, 30, 40, 50, 60}},
		"a long one":      {[]uint32{7, 7, 7, 7, 7, 7, 7, 7, 0, 0, 0}, time.Second, []topology.LSN{10, 20, 30, 40, 50, 100, 110}},
		"another follows": {[]uint32{7, 7, 7, 7, 7, 7, 8, 8, 8, 8, 8, 8}, time.Second, []topology.LSN{10, 20, 30, 40, 50, 80, 90, 100, 110}},
		"it does not end": {[]uint32{7, 7, 7, 7, 7, 7, 7, 7, 7}, longestWait / 3, []topology.LSN{10, 20, 30, 40, 50, 80, 90}},
	} {
		var s longTxns
		var moves []topology.LSN
		at, now := topology.LSN(0), time.Unix(0, 0)
		for i, oldest := range c.oldest {
			end := topology.LSN(10*i+10) * mib //nolint:gosec // small
			now = now.Add(c.apart)
			s.note(topology.Trail{StartedAt: 1, Oldest: oldest, Now: topology.Milestone{LSN: end}}, now)
			if to := nextStop(s.current(now), at, end); to > at {
				at, moves = to, append(moves, to/mib)
			}
		}
		if !slices.Equal(moves, c.want) {
			t.Errorf("%s: moves to %d MiB, want %d", name, moves, c.want)
		}
	}
}

func TestNoSlotWaitsForAServerThatIsNotRead(t *testing.T) {
	t.Parallel()
	opened := time.Unix(0, 0)
	s := longTxns{all: []longTxn{{from: 100, opened: opened}}}
	if to := nextStop(s.current(opened.Add(time.Hour)), 100, 900); to != 900 {
		t.Errorf("it moves to %d", to)
	}
}

func TestHistoryAndALongTransaction(t *testing.T) {
	t.Parallel()
	w := Window{Keep: time.Hour, MaxBytes: 256 * mib}
	for name, c := range map[string]struct {
		at, end, now, want topology.LSN
	}{
		"it waits near the beginning": {at: 10, now: 900, want: 100},
		"and stays there":             {at: 100, now: 900},
		"it crosses at once":          {at: 100, end: 950, now: 960, want: 950},
		"it keeps one that fits":      {at: 10, end: 200, now: 210},
		"it goes on as usual":         {at: 950, end: 950, now: 1200, want: 1008},
	} {
		slots := []topology.Slot{{Kind: topology.SlotHistory, Confirmed: c.at * mib, Restart: c.at * mib}}
		trail := topology.Trail{Slots: slots, Readable: slots, KeepBytes: -1, Room: true, Now: topology.Milestone{LSN: c.now * mib}}
		if got := w.decide(&windowState{longTxns: []longTxn{{from: 100 * mib, to: c.end * mib}}}, trail, 0).to / mib; got != c.want {
			t.Errorf("%s: to %d MiB, want %d", name, got, c.want)
		}
	}
}

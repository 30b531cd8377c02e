package keeper

import (
	"testing"
	"time"

	"healer/topology"
)

func TestWindow(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	stone := func(at topology.LSN, minute int64) topology.Milestone {
		return topology.Milestone{LSN: at * mib, At: time.Unix(60*minute, 0)}
	}
	// The slot is at first, and the node was read at each of the three.
	first, second, third := stone(1000, 0), stone(1020, 10), stone(1100, 30)
	stays := trailAction{mark: first}
	for name, c := range map[string]struct {
		now      topology.Milestone
		troubled topology.Milestone
		off      bool
		change   func(*topology.Trail)
		want     trailAction
	}{
		"within both limits":       {now: stone(1200, 69), want: stays},
		"too old":                  {now: stone(1200, 70), want: trailAction{mark: second, to: second.LSN}},
		"too little to free":       {now: stone(1200, 70), change: func(t *topology.Trail) { t.Slots[0].Confirmed, t.Marked = 1010*mib, second }, want: trailAction{mark: second}},
		"in trouble":               {now: stone(1200, 500), troubled: stone(1200, 500), want: stays},
		"soon after trouble":       {now: stone(1200, 89), troubled: third, want: stays},
		"an hour after trouble":    {now: stone(1200, 90), troubled: third, want: trailAction{mark: third, to: third.LSN}},
		"after a restart":          {now: stone(1200, 500), change: func(t *topology.Trail) { t.StartedAt++ }, want: stays},
		"too large, in trouble":    {now: stone(1230, 40), troubled: stone(1230, 40), want: trailAction{mark: third, to: 1038 * mib}},
		"far behind":               {now: stone(9000, 40), want: trailAction{mark: stone(9000, 40), to: 1256 * mib}},
		"the server keeps less":    {now: stone(1100, 40), change: func(t *topology.Trail) { t.KeepBytes = 128 * mib }, want: trailAction{mark: third, to: 1052 * mib}},
		"a long transaction runs":  {now: stone(1100, 40), change: func(t *topology.Trail) { t.Slots[0].Restart, t.Slots[1].Restart = mib, mib }, want: stays},
		"a long transaction ended": {now: stone(1100, 40), change: func(t *topology.Trail) { t.Slots[0].Restart = mib }, want: trailAction{mark: second, to: 1016 * mib}},
		"moved by hand":            {now: stone(1100, 40), change: func(t *topology.Trail) { t.Slots[0].Confirmed = 1050 * mib }, want: trailAction{mark: third}},
		"dropped":                  {now: third, change: func(t *topology.Trail) { t.Slots, t.Readable = t.Slots[1:], t.Slots[1:] }, want: trailAction{mark: third, create: true}},
		"lost":                     {now: third, change: func(t *topology.Trail) { t.Readable = t.Slots[1:] }, want: trailAction{drop: true, mark: third, create: true}},
		"nothing to copy":          {now: third, change: func(t *topology.Trail) { t.Slots, t.Readable = nil, nil }},
		"no room":                  {now: third, change: func(t *topology.Trail) { t.Room = false }, want: trailAction{drop: true}},
		"turned off":               {now: third, off: true, want: trailAction{drop: true}},
	} {
		w := Window{Keep: time.Hour, MaxBytes: 256 * mib}
		if c.off {
			w.Keep = 0
		}
		slots := []topology.Slot{
			{Kind: topology.SlotHistory, Confirmed: first.LSN, Restart: first.LSN},
			{Kind: topology.SlotRecovery, To: "n2", Confirmed: c.now.LSN, Restart: c.now.LSN},
		}
		trail := topology.Trail{Slots: slots, Readable: slots, Marked: first, StartedAt: 1, KeepBytes: -1, Room: true}
		var p past
		for i, now := range []topology.Milestone{first, second, third, c.now} {
			if trail.Now = now; i == 3 && c.change != nil {
				c.change(&trail)
			}
			p.note(w, trail, now == c.troubled)
		}
		if got := w.decide(&p, trail); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

package keeper

import (
	"testing"
	"time"

	"healer/topology"
)

func TestWindow(t *testing.T) {
	t.Parallel()
	stone := func(at topology.LSN, minute int64) topology.Milestone {
		return topology.Milestone{LSN: at * mib, At: time.Unix(60*minute, 0)}
	}
	// The slot is at first, and the node was read at each of the three.
	first, second, third := stone(1000, 0), stone(1020, 10), stone(1100, 30)
	stays := historySlotAction{mark: first}
	for name, c := range map[string]struct {
		now      topology.Milestone
		troubled topology.Milestone
		off      bool
		change   func(*topology.Trail)
		want     historySlotAction
	}{
		"within both limits":       {now: stone(1200, 69), want: stays},
		"too old":                  {now: stone(1200, 70), want: historySlotAction{mark: second, to: second.LSN}},
		"too little to free":       {now: stone(1200, 70), change: func(t *topology.Trail) { t.Slots[0].Confirmed, t.Marked = 1010*mib, second }, want: historySlotAction{mark: second}},
		"in trouble":               {now: stone(1200, 500), troubled: stone(1200, 500), want: stays},
		"soon after trouble":       {now: stone(1200, 89), troubled: third, want: stays},
		"an hour after trouble":    {now: stone(1200, 90), troubled: third, want: historySlotAction{mark: third, to: third.LSN}},
		"after a restart":          {now: stone(1200, 500), change: func(t *topology.Trail) { t.StartedAt++ }, want: stays},
		"too large, in trouble":    {now: stone(1230, 40), troubled: stone(1230, 40), want: historySlotAction{mark: third, to: 1038 * mib}},
		"far behind":               {now: stone(9000, 40), want: historySlotAction{mark: stone(9000, 40), to: 1256 * mib}},
		"the server keeps less":    {now: stone(1100, 40), change: func(t *topology.Trail) { t.KeepBytes = 128 * mib }, want: historySlotAction{mark: third, to: 1052 * mib}},
		"a long transaction runs":  {now: stone(1100, 40), change: func(t *topology.Trail) { t.Slots[0].Restart, t.Slots[1].Restart = mib, mib }, want: stays},
		"a long transaction ended": {now: stone(1100, 40), change: func(t *topology.Trail) { t.Slots[0].Restart = mib }, want: historySlotAction{mark: second, to: 1016 * mib}},
		"moved by hand":            {now: stone(1100, 40), change: func(t *topology.Trail) { t.Slots[0].Confirmed = 1050 * mib }, want: historySlotAction{mark: third}},
		"dropped":                  {now: third, change: func(t *topology.Trail) { t.Slots, t.Readable = t.Slots[1:], t.Slots[1:] }, want: historySlotAction{mark: first, create: true}},
		"lost":                     {now: third, change: func(t *topology.Trail) { t.Slots[0].WALStatus, t.Readable = walLost, t.Slots[1:] }, want: historySlotAction{drop: true, mark: first, create: true}},
		"nothing to copy":          {now: third, change: func(t *topology.Trail) { t.Slots, t.Readable, t.Marked = nil, nil, topology.Milestone{} }},
		"the first": {now: third, change: func(t *topology.Trail) {
			t.Slots, t.Readable, t.Marked = t.Slots[1:], t.Slots[1:], topology.Milestone{}
		}, want: historySlotAction{mark: third, create: true}},
		"promoted without slots": {now: third, change: func(t *topology.Trail) { t.Slots, t.Readable = nil, nil }, want: historySlotAction{mark: first, create: true}},
		"an old failover slot":   {now: stone(1100, 150), change: func(t *topology.Trail) { t.Slots[0].Confirmed, t.Marked, t.Limit = 1099*mib, third, 2000*mib }, want: historySlotAction{mark: third, to: third.LSN}},
		"a standby is awaited":   {now: stone(9000, 40), change: func(t *topology.Trail) { t.Limit = 1018 * mib }, want: historySlotAction{mark: second, to: 1018 * mib}},
		"no room":                {now: third, change: func(t *topology.Trail) { t.Room = false }, want: historySlotAction{drop: true}},
		"turned off":             {now: third, off: true, want: historySlotAction{drop: true}},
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
		var p windowState
		for i, now := range []topology.Milestone{first, second, third, c.now} {
			trail.Now = now
			if i == 3 && c.change != nil {
				c.change(&trail)
			}
			p.note(w, trail, now == c.troubled)
		}
		if got := w.decide(&p, trail, p.expired(w.Keep, c.now.At)); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestExchange(t *testing.T) {
	t.Parallel()
	var e standbyProgress
	for _, c := range []struct {
		name                          string
		confirmed, end, flushed, safe topology.LSN
	}{
		{"the standby lags", 1, 100, 90, 0},
		{"and is still short of the first reading", 2, 200, 99, 0},
		{"it has passed that, and lags as ever", 3, 300, 250, 1},
		{"the peer has gone back", 4, 280, 260, 1},
		{"its standby follows", 5, 290, 280, 4},
		{"and has caught up", 6, 400, 400, 6},
	} {
		e.note(c.confirmed, topology.Standbys{End: c.end, Flushed: c.flushed})
		if e.safe != c.safe {
			t.Errorf("%s: safe before %d, want %d", c.name, e.safe, c.safe)
		}
	}
}

package delivery

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"healer/internal/mesh"
	"healer/internal/subtables"
	"healer/postgres/engine"
	"healer/topology"
)

// attempts is how often the reading of a stretch of the WAL is tried, and the comparison of its rows.
const attempts = 3

// reader is who reads a slot; PID is 0 if nobody does.
type reader struct {
	PID       int          `json:"pid"`
	Confirmed topology.LSN `json:"confirmed"`
	// Who is its application_name and address.
	Who string `json:"who"`
}

const readersSQL = `SELECT coalesce(jsonb_object_agg(s.slot_name, jsonb_build_object('pid', s.active_pid, 'confirmed', s.confirmed_flush_lsn,
	'who', concat_ws(' at ', nullif(a.application_name, ''), host(a.client_addr)))), '{}')
FROM pg_replication_slots s LEFT JOIN pg_stat_activity a ON a.pid = s.active_pid WHERE s.database = current_database() AND NOT s.temporary`

// slot follows the slot of a link, and those that replace it. Nobody else can move it while a walsender holds it, so only a
// stretch in which its reader has changed needs a check.
type slot struct {
	of   ends
	name string
	last reader
	// doubted is set if the WAL from sure on has to be read.
	doubted bool
	sure    topology.LSN
	reading retry
	// lacking has the transactions that the slot has passed and the subscriber has not committed, until their rows are compared.
	lacking   stretch
	comparing retry
}

// ends are the servers that have to stay the same for positions to mean the same.
type ends struct{ from, to topology.Identity }

// retry is work that is not done before next.
type retry struct {
	next   time.Time
	failed int
}

func (r *retry) due() bool { return !time.Now().Before(r.next) }

// over counts an attempt, and reports whether it has succeeded or was the last.
func (r *retry) over(err error) bool {
	r.failed++
	if err == nil || r.failed == attempts {
		r.failed = 0
	}
	return r.failed == 0
}

func (s *slot) take(now reader) {
	same := now.PID == s.last.PID && now.PID != 0
	s.doubted = s.doubted || !same
	if !s.doubted {
		s.sure = now.Confirmed
	}
	s.last = now
}

// lookAtSlots finds slots that somebody else reads, or has moved.
func (w *Watch) lookAtSlots(ctx context.Context) (failed error) {
	g, comparing := w.o.Mesh()
	subs, moved := w.followSlots(g)
	if moved {
		if err := w.readSlots(ctx, subs); err != nil {
			return err
		}
	}
	taken, err := w.takenSlots(ctx, g.Seen)
	if err != nil {
		return err
	}
	for _, to := range slices.Sorted(maps.Keys(subs)) {
		s := w.slots[to]
		if comparing && s.doubted && s.last.Confirmed > s.sure && s.reading.due() {
			failed = errors.Join(failed, w.readPassed(ctx, g, to, s))
		}
		if comparing && len(s.lacking.commits) > 0 && s.comparing.due() {
			failed = errors.Join(failed, w.comparePassed(ctx, g, to, s))
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.found["slots"] = taken
	w.save()
	return failed
}

// followSlots returns the subscriptions of the links that can be read, and whether the observation shows news of their
// slots. A slot is followed while its subscriber is down: that is when operators move it, to free the WAL. Its position
// is kept while the slot or the subscription is gone, because new ones begin after what was written meanwhile.
func (w *Watch) followSlots(g *mesh.Group) (subs map[string]topology.Subscription, moved bool) {
	subs = map[string]topology.Subscription{}
	from, _ := g.Seen.Node(w.node)
	for _, link := range w.outgoing(g).Links {
		sub, native := subtables.Native(g, link)
		i := slices.IndexFunc(from.Slots, func(s topology.Slot) bool { return s.Name == sub.Slot })
		if !native || i < 0 {
			continue
		}
		to, _ := g.Seen.Node(link.To)
		of := ends{from.Identity, to.Identity}
		of.from.StartedAt, of.to.StartedAt = 0, 0
		if s := w.slots[link.To]; s == nil || s.of != of {
			w.slots[link.To] = &slot{of: of}
		}
		s, seen := w.slots[link.To], from.Slots[i]
		s.name = sub.Slot
		subs[link.To], moved = sub, moved || seen.Confirmed > s.last.Confirmed || seen.Active != (s.last.PID != 0)
	}
	maps.DeleteFunc(w.slots, func(to string, _ *slot) bool { return suspended(g, engine.Pair{From: w.node, To: to}) })
	return subs, moved
}

func (w *Watch) readSlots(ctx context.Context, subs map[string]topology.Subscription) error {
	var readers map[string]reader
	if err := w.o.Server.JSON(ctx, &readers, readersSQL); err != nil {
		return err
	}
	for to, sub := range subs {
		if s, now := w.slots[to], readers[sub.Slot]; s.sure == 0 {
			s.last, s.sure = now, now.Confirmed
		} else {
			s.take(now)
		}
	}
	return nil
}

// readPassed notes the transactions that the slot has passed and the subscriber lacks. It waits for no link: the history
// may not last that long.
func (w *Watch) readPassed(ctx context.Context, g *mesh.Group, to string, s *slot) error {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	began := time.Now()
	lacking, err := w.unapplied(ctx, g, to, s.sure, s.last.Confirmed)
	s.reading.next = began.Add(share * time.Since(began))
	if err == nil {
		s.lacking.add(lacking)
	}
	if s.reading.over(err) {
		s.doubted, s.sure = false, s.last.Confirmed
	}
	return err
}

// comparePassed notes the tables in which these transactions are missed. It is repeated for as long as a link does not catch
// up. If it keeps failing for another reason, their tables are compared in full.
func (w *Watch) comparePassed(ctx context.Context, g *mesh.Group, to string, s *slot) error {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	behind := false
	tables, err := w.skipped(ctx, g, engine.Pair{From: w.node, To: to}, s.lacking, func(ctx context.Context) error {
		err := g.Barrier(ctx)
		behind = err != nil
		return err
	})
	now := time.Now()
	if behind || !s.comparing.over(err) {
		s.comparing.next = now.Add(w.patience)
		return err
	}
	if err != nil {
		tables = s.lacking.tables()
	}
	s.lacking = stretch{}
	w.mu.Lock()
	defer w.mu.Unlock()
	for t, differs := range tables {
		since := now
		if differs {
			since = now.Add(-w.patience)
		}
		w.miss(t, to, "slot "+s.name+" was moved past them: somebody may have advanced, consumed or recreated it", since)
	}
	return err
}

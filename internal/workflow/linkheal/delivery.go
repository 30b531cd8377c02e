package linkheal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/server/wal"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// A transaction on one link of a node may have to wait for an earlier one on another link, whether Healer or an apply
// worker applies them. So all links that are taken over are applied side by side, and keep moving during any wait.
//
// Each replay ends at a cut: the ends of all providers' WAL, read at one moment. What a transaction before a cut has to
// wait for lies before that cut too, so the links of a node can stop there together. The goal is the first cut, however
// much clients write meanwhile.

const (
	// cutEvery is how long a link rests while others have not reached the goal.
	cutEvery = 300 * time.Millisecond
	// The ends of a cut are not read at quite the same moment. So if a last replay takes longer than lateCutAfter, the
	// other links of its node move on, at most lateCuts times.
	lateCutAfter = time.Second
	lateCuts     = 3
	// mostRetries is how often one delivery falls back on applying the links one at a time.
	mostRetries = 5
)

// delivery is one call of deliver or exchange. Only the goroutine of that call uses it.
type delivery struct {
	*attempt
	// cut numbers the latest cut from 1, and ends has its LSN for each link.
	cut  int
	ends map[*takenLink]topology.LSN
	// begun and reached are the cuts of the replays that a link has last begun and ended.
	begun, reached map[*takenLink]int
	replayed       chan replayed
}

// replayed is the result of one replay of a link.
type replayed struct {
	link   *takenLink
	report apply.Report
	err    error
}

// deliver applies what the links' providers have committed so far. A link that stops does not block the others.
func (s *attempt) deliver(ctx context.Context) error { return s.deliverAmong(ctx, nil) }

// exchange returns when every node of the attempt has applied what the others had committed. If an apply worker stops at
// a duplicate, it takes that link over too: a third node fails on whichever of the two rows it receives second.
func (s *attempt) exchange(ctx context.Context) error { return s.deliverAmong(ctx, s.pairs()) }

// deliverAmong applies the links that are taken over, and waits for the apply workers of the other pairs.
func (s *attempt) deliverAmong(ctx context.Context, pairs []engine.Pair) error {
	d := &delivery{
		attempt: s, ends: map[*takenLink]topology.LSN{}, replayed: make(chan replayed),
		begun: map[*takenLink]int{}, reached: map[*takenLink]int{},
	}
	for _, l := range s.links {
		l.stopped = nil
	}
	d.advance(ctx, s.links)
	for retries := 0; ; retries++ {
		err := d.reachGoal(ctx, pairs)
		d.finish(ctx)
		if s.stopped() == nil || retries == mostRetries {
			return cmp.Or(s.stopped(), err)
		}
		if err := d.retryAlone(ctx); err != nil {
			return err
		}
	}
}

// reachGoal returns when all links have got as far as their providers were at first, or one cannot.
func (d *delivery) reachGoal(ctx context.Context, pairs []engine.Pair) error {
	for {
		behind := !d.delivered()
		blocked, err := d.awaitWorkers(ctx, pairs)
		switch {
		case d.stopped() != nil || ctx.Err() != nil:
			return ctx.Err()
		case len(blocked) > 0:
			if err := d.takeOverBlocked(ctx, blocked); err != nil {
				return err
			}
			d.advance(ctx, d.links)
		case behind && errors.Is(err, context.DeadlineExceeded): // the workers may have been waiting for a long backlog
		default:
			for !d.delivered() {
				d.keepMoving(ctx, nil)
			}
			return err
		}
	}
}

// awaitWorkers is awaitOthers for the pairs that are not taken over, while those that are keep moving.
func (d *delivery) awaitWorkers(ctx context.Context, pairs []engine.Pair) (blocked []Stopped, err error) {
	pairs = slices.DeleteFunc(slices.Clone(pairs), func(p engine.Pair) bool {
		return slices.ContainsFunc(d.links, func(l *takenLink) bool { return l.Pair == p })
	})
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		blocked, err = d.awaitOthers(waiting, pairs)
	}()
	for d.keepMoving(ctx, ended) {
		if d.stopped() != nil {
			cancel()
		}
	}
	return blocked, err
}

func (d *delivery) takeOverBlocked(ctx context.Context, blocked []Stopped) error {
	for _, l := range blocked {
		if only := d.options.Only; only != "" && l.To != only {
			return fmt.Errorf("replication from %s to %s has also stopped at a duplicate key, "+
				"which holds up the rebuild of %s: run healer link heal first", l.From, l.To, only)
		}
		if err := d.takeOver(ctx, l.Pair, l.Subscription); err != nil {
			return err
		}
	}
	return nil
}

// keepMoving waits for a replay to end, or starts the links that have rested. It returns false once ended is closed.
func (d *delivery) keepMoving(ctx context.Context, ended <-chan struct{}) bool {
	select {
	case <-ended:
		return false
	case r := <-d.replayed:
		d.collect(ctx, r)
	case <-time.After(cutEvery):
		d.advance(ctx, d.links)
	}
	return true
}

// finish waits until no replay is running.
func (d *delivery) finish(ctx context.Context) {
	for late := 0; slices.ContainsFunc(d.links, d.running); {
		select {
		case r := <-d.replayed:
			d.collect(ctx, r)
		case <-time.After(lateCutAfter):
			needed := slices.DeleteFunc(slices.Clone(d.links), func(l *takenLink) bool {
				return !d.resting(l) || !d.onSameNode(l, d.running)
			})
			if len(needed) > 0 && late < lateCuts {
				late++
				d.advance(ctx, needed)
			}
		}
	}
}

func (d *delivery) running(l *takenLink) bool { return d.begun[l] > d.reached[l] }

func (d *delivery) resting(l *takenLink) bool { return !d.running(l) && l.stopped == nil }

func (d *delivery) delivered() bool {
	return !slices.ContainsFunc(d.links, func(l *takenLink) bool { return d.reached[l] == 0 && l.stopped == nil })
}

// onSameNode reports whether is holds for some link of l's subscriber.
func (d *delivery) onSameNode(l *takenLink, is func(*takenLink) bool) bool {
	return slices.ContainsFunc(d.links, func(other *takenLink) bool { return other.To == l.To && is(other) })
}

// advance makes a new cut, and starts those of the links that are resting.
func (d *delivery) advance(ctx context.Context, links []*takenLink) {
	if !slices.ContainsFunc(links, d.resting) {
		return
	}
	ends := make([]topology.LSN, len(d.links))
	errs := parallel.Errors(d.links, func(i int, l *takenLink) (err error) {
		ends[i], err = d.engine.Flush(ctx, l.From)
		return postgres.Wrap(l.From, err)
	})
	d.cut++
	for i, l := range d.links {
		d.ends[l] = max(d.ends[l], ends[i])
		l.stopped = cmp.Or(l.stopped, errs[i])
	}
	for _, l := range links {
		d.start(ctx, l)
	}
}

// start replays a link up to the latest cut, if it is resting.
func (d *delivery) start(ctx context.Context, l *takenLink) {
	if !d.resting(l) {
		return
	}
	d.begun[l] = d.cut
	until := d.ends[l]
	go func() { d.replayed <- d.replay(ctx, l, until) }()
}

func (s *attempt) replay(ctx context.Context, l *takenLink, until topology.LSN) replayed {
	open := func(ctx context.Context, from topology.LSN) (*wal.Stream, error) {
		stream, err := s.resolver.NextUntil(ctx, l.To, l.sub, from, until)
		return stream, postgres.Wrap(l.From, err)
	}
	report, err := replay.ReplayBacklog(ctx, l.session, l.backlog, l.gap, open)
	return replayed{l, report, postgres.Wrap(l.To, err)}
}

func (s *attempt) count(r replayed) {
	s.applied += r.report.Applied
	s.conflicts.Merge(r.report.Conflicts)
	r.link.stopped = cmp.Or(r.err, r.link.stopped)
}

// collect notes that a replay has ended. Its link goes on if another link of the node is on its way to a later cut.
func (d *delivery) collect(ctx context.Context, r replayed) {
	l := r.link
	d.count(r)
	d.reached[l] = d.begun[l]
	ahead := func(other *takenLink) bool { return d.running(other) && d.begun[other] > d.reached[l] }
	if d.onSameNode(l, ahead) {
		d.start(ctx, l)
	}
}

// retryAlone repeats, one at a time, the replays that may only have been in each other's way. It returns the error of a
// link that remains stopped.
func (d *delivery) retryAlone(ctx context.Context) error {
	for _, l := range d.links {
		if len(d.links) > 1 && disturbed(l.stopped) {
			l.stopped = nil
			d.count(d.replay(ctx, l, d.ends[l]))
		}
		if transient(ctx, l.stopped) {
			return l.stopped
		}
	}
	return d.stopped()
}

// disturbed reports whether another replay can be the cause of an error: it has changed the rows during a decision, or
// holds a lock, or the provider's last walsender or slot.
func disturbed(err error) bool {
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		// lock_not_available, deadlock_detected, too_many_connections, configuration_limit_exceeded
		return slices.Contains([]string{"55P03", "40P01", "53300", "53400"}, pg.Code)
	}
	return Undecided(err)
}

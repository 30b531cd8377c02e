package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// enabledCheckEvery is how often Barrier checks whether a subscription that it waits for is still enabled.
const enabledCheckEvery = 500 * time.Millisecond

// restartedWithin is how long an extension may take to start a worker. Only then does Barrier give up on a subscription
// that is Halted although it is enabled.
const restartedWithin = 10 * time.Second

// pauseDivisor slows down polling during a long wait, such as for a batch job: the pause grows to the time waited so far
// divided by this number.
const pauseDivisor = 50

// Pair is one direction of replication.
type Pair struct{ From, To string }

// Barrier waits until, for each pair, To has applied everything that From had committed when Barrier was called. Pairs that
// Healer has fenced (disabled because From was lost) are ignored. A subscription that somebody else disables, before or during
// the wait, can never catch up, so that is a Fault ("subscription_disabled", or CodeHalted if PostgreSQL disabled it). Only ctx
// limits the wait.
func (e *Engine) Barrier(ctx context.Context, pairs []Pair) error {
	open, err := e.open(ctx, pairs)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	ends := make(map[string]func() (topology.LSN, error))
	for _, p := range pairs {
		ends[p.From] = sync.OnceValues(func() (topology.LSN, error) { return e.Flush(ctx, p.From) })
	}
	for _, p := range open {
		group.Go(func() error {
			end, err := ends[p.From]()
			if err != nil {
				return err
			}
			return e.awaitApplied(ctx, p, end)
		})
	}
	return group.Wait()
}

// awaitedLink is a pair that Barrier waits for, with its subscription.
type awaitedLink struct {
	Pair
	sub Subscription
}

// open reads the pairs' subscriptions in parallel, and returns those that are not fenced. If several reads fail, it returns the
// error of the first pair.
func (e *Engine) open(ctx context.Context, pairs []Pair) ([]awaitedLink, error) {
	all, passes := make([]awaitedLink, len(pairs)), make([]bool, len(pairs))
	err := parallel.Each(pairs, func(i int, p Pair) (err error) {
		all[i].Pair = p
		all[i].sub, passes[i], err = e.awaitable(ctx, p)
		return err
	})
	var open []awaitedLink
	for i := range all {
		if passes[i] {
			open = append(open, all[i])
		}
	}
	return open, err
}

// awaitable reads the pair's subscription, and returns false if it is fenced. A subscription that Healer has taken over will be
// enabled again, so it is waited for.
func (e *Engine) awaitable(ctx context.Context, p Pair) (Subscription, bool, error) {
	s, sub, err := e.subscriptionTo(ctx, p.To, p.From)
	if err != nil || sub.Enabled {
		return sub, err == nil, err
	}
	if fenced, taken, err := disabledByHealer(ctx, s, sub.ID); err != nil || fenced || taken {
		return sub, taken, err
	}
	now, halted, err := e.readHalted(ctx, s, sub.ID)
	switch {
	case err != nil || now.Enabled:
		return now, err == nil, err
	case halted:
		return sub, false, e.haltedFault(ctx, p.To, now)
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return sub, false, err
	}
	return sub, false, disabled(t, p.To, sub.Name)
}

func (e *Engine) haltedFault(ctx context.Context, node string, sub Subscription) error {
	_, t, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	return (&Halted{Node: node, Subscription: sub.Name, Engine: t.Extension(), At: sub.Progress}).fault(t)
}

func disabledByHealer(ctx context.Context, s *postgres.Server, oid uint32) (fenced, taken bool, err error) {
	var names []string
	if err := s.JSON(ctx, &names, "SELECT "+postgres.MarksJSON); err != nil {
		return false, false, err
	}
	for _, name := range names {
		if m, ok := mark.ParseFence(s.Database(), name); ok && m.Subscription == oid {
			return true, false, nil
		}
	}
	_, taken = mark.FindTakeover(s.Database(), oid, names)
	return false, taken, nil
}

// appliedSQL selects the LSN that the subscriber has reported as applied. The slot's confirmed_flush_lsn is a lower bound. The
// walsender's replay_lsn is further ahead, but only visible to a role that may read statistics.
const appliedSQL = `SELECT to_jsonb(greatest(
	(SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = $1),
	(SELECT r.replay_lsn FROM pg_stat_replication r JOIN pg_replication_slots s ON s.active_pid = r.pid WHERE s.slot_name = $1),
	'0/0'::pg_lsn))`

// awaitApplied waits until p.To has applied p.From's WAL up to lsn. It polls the provider, because the subscriber's own
// progress stops at the last transaction that changed one of its tables, whereas the LSN that it confirms to the
// walsender keeps advancing.
func (e *Engine) awaitApplied(ctx context.Context, p awaitedLink, lsn topology.LSN) error {
	from, err := e.server(p.From)
	if err != nil {
		return err
	}
	began := time.Now()
	look := began.Add(enabledCheckEvery)
	for pause := pollEvery / 2; ; pause = min(2*pause, max(5*pollEvery, min(time.Since(began)/pauseDivisor, time.Second))) {
		var applied topology.LSN
		if err := from.JSON(ctx, &applied, appliedSQL, p.sub.Slot); err != nil {
			return err
		}
		if applied >= lsn {
			return nil
		}
		if time.Now().After(look) {
			// Other errors are ignored: this only checks whether the subscription is
			// enabled.
			var fault *topology.Fault
			sub, open, err := e.awaitable(ctx, p.Pair)
			if errors.As(err, &fault) && fault.Class == topology.Permanent || err == nil && !open {
				return err
			}
			if err == nil && sub.Halted && time.Since(began) > restartedWithin {
				return e.haltedFault(ctx, p.To, sub)
			}
			look = time.Now().Add(max(enabledCheckEvery, 5*pause))
		}
		if err := postgres.Pause(ctx, pause); err != nil {
			return fmt.Errorf("stopped waiting for %s to catch up with %s: it has applied changes up to LSN %v, but must reach %v: %w", p.To, p.From, applied, lsn, err)
		}
	}
}

func disabled(d Dialect, node, subscription string) error {
	return codes.New("subscription_disabled").On(node).
		Remedyf("unless a rebuild is running, enable it on %s: %s", node, d.Enable(subscription)).
		Errorf("subscription %q is disabled, by an operator or for a rebuild of this node", subscription)
}

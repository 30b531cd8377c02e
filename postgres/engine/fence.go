package engine

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"healer/internal/codes"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// pollEvery is the interval at which a worker is polled. SQL offers no way to wait until it is idle or has exited.
	pollEvery = 20 * time.Millisecond
	// stopLimit is how long the worker of a disabled subscription may take to finish its transaction and exit,
	// unless ctx ends earlier.
	stopLimit = 30 * time.Second
	// A worker counts as idle after idleFor consecutive polls, and as stranded in an incomplete transaction after strandedFor.
	// One poll is not enough: a host that resumes after a pause must first process what has arrived meanwhile.
	idleFor, strandedFor = 2, 10
)

// Drain waits until the subscription has applied what it has received: its worker has exited, or is idle in two consecutive
// polls. It returns the last state seen. After limit that may be "busy", which is not an error.
//
// A worker that is stranded in an incomplete transaction counts as busy, but is not waited for. An incomplete transaction cannot
// be applied, and any node that has all of it can serve as the source. Some received data may still be lost: PostgreSQL's worker
// discards what it has not started to apply if, between transactions, it fails to send a status update to its provider.
func (e *Engine) Drain(ctx context.Context, node string, sub topology.Subscription, limit time.Duration) (topology.WorkerState, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return topology.WorkerNone, err
	}
	end := time.Now().Add(limit)
	for idle, stranded := 0, 0; ; {
		now, _, err := e.byID(ctx, s, sub.ID)
		if err != nil {
			return topology.WorkerNone, err
		}
		state := now.State(t)
		idle, stranded = consecutive(idle, state == topology.WorkerIdle), consecutive(stranded, now.stranded(t))
		if state == topology.WorkerNone || idle == idleFor || stranded == strandedFor || time.Now().After(end) {
			return state, nil
		}
		if err := postgres.Pause(ctx, pollEvery); err != nil {
			return state, err
		}
	}
}

// consecutive increments a count of consecutive polls if the condition holds, and otherwise resets it.
func consecutive(before int, holds bool) int {
	if holds {
		return before + 1
	}
	return 0
}

// Fence disables the subscription to the lost node sub.Provider, records that on the server (the fence mark) in the same
// transaction, and waits until the subscription can no longer apply anything. It is idempotent.
//
// A subscription that somebody else has disabled is left as it is, and is returned as a fence without a Mark. Its progress
// cannot change either, and Unfence will leave it disabled. If its owner enables it meanwhile, no harm is done, because its
// worker and a recovery cannot use the replication origin at the same time. A subscription that PostgreSQL has disabled,
// because the connection to the lost node broke, is fenced normally.
//
// If a worker does not stop in time because it is waiting for a lock, Fence returns a transient Fault "worker_running". The
// subscription is then already disabled and marked.
func (e *Engine) Fence(ctx context.Context, node string, sub topology.Subscription, lost topology.Identity) (topology.Fence, error) {
	s, err := e.server(node)
	if err != nil {
		return topology.Fence{}, err
	}
	if sub.Provider == "" {
		return topology.Fence{}, codes.New("no_provider").Errorf("%s: cannot disable subscription %q for a recovery, "+
			"because Healer cannot tell which node is its publisher: run healer doctor", node, sub.Name)
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return topology.Fence{}, err
	}
	if t.plugged() != nil {
		e.disconnectWorker(ctx, s, t, sub)
	}
	fence, err := e.disable(ctx, s, t, sub, lost)
	if err != nil {
		return topology.Fence{}, err
	}
	if p := t.plugged(); p != nil && fence.Mark != "" {
		if err := s.Exec(ctx, p.Halt(fence.Subscription)); err != nil {
			return fence, err
		}
	}
	if err := e.awaitStop(ctx, s, t, sub.ID); err != nil {
		return fence, err
	}
	return fence, t.syncOrigin(ctx, s, sub.ID)
}

// disable runs the transaction of Fence. Only if the subscription is already disabled does it check who did that, and it
// retries if that was PostgreSQL.
func (e *Engine) disable(ctx context.Context, s *postgres.Server, t nodeDialect, sub topology.Subscription, lost topology.Identity) (fence topology.Fence, err error) {
	for halted := false; ; {
		err = s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) (err error) {
			fence, err = fenceTx(ctx, tx, s, t, sub, lost, halted)
			return err
		})
		if concurrentlyUpdated(err) {
			continue
		}
		if err != nil || fence.Mark != "" {
			return fence, err
		}
		var now Subscription
		now, halted, err = e.readHalted(ctx, s, sub.ID)
		if err != nil || !halted && !now.Enabled {
			return fence, err
		}
	}
}

// disconnectLimit is how long disconnectWorker may take to end a subscription's walsender and see its apply worker exit.
const disconnectLimit = 2 * time.Second

// disconnectWorker terminates the subscription's walsender on the provider, if the provider is still alive, and waits until the
// apply worker has exited. Spock up to 5.0.11 loses the current transaction if its worker is told to stop, but not if the
// connection breaks. If the provider is unreachable, the connection is broken anyway.
func (e *Engine) disconnectWorker(ctx context.Context, s *postgres.Server, t nodeDialect, sub topology.Subscription) {
	ctx, cancel := context.WithTimeout(ctx, disconnectLimit)
	defer cancel()
	provider, err := e.server(sub.Provider)
	if err != nil {
		return
	}
	var ended int
	if err := provider.JSON(ctx, &ended, `SELECT to_jsonb(count(pg_terminate_backend(active_pid)))
		FROM pg_replication_slots WHERE slot_name = $1 AND active_pid IS NOT NULL`, sub.Slot); err != nil || ended == 0 {
		return
	}
	for {
		now, _, err := e.byID(ctx, s, sub.ID)
		if err != nil || now.State(t) == topology.WorkerNone || postgres.Pause(ctx, pollEvery/2) != nil {
			return
		}
	}
}

func fenceTx(ctx context.Context, tx postgres.Tx, s *postgres.Server, t nodeDialect, sub topology.Subscription, lost topology.Identity, halted bool) (topology.Fence, error) {
	now, err := lockSubscription(ctx, tx, s, t, sub.ID)
	if err != nil {
		return topology.Fence{}, err
	}
	if !now.exists {
		return topology.Fence{}, noSubscription(s, sub)
	}
	fence := topology.Fence{Subscription: now.name, Origin: sub.Provider, Identity: lost}
	marked := false
	for _, name := range now.fences {
		m, ok := mark.ParseFence(s.Database(), name)
		if !ok {
			continue
		}
		if m.Fence.Origin != sub.Provider {
			return topology.Fence{}, codes.New("fenced_otherwise").On(s.Name()).Conflict().
				Remedy("wait for the other recovery to finish").
				Errorf("subscription %q is already disabled for the recovery of %s, not of %s",
					now.name, m.Fence.Origin, sub.Provider)
		}
		// Keep an existing mark: it has the identity that was known when the node was lost.
		fence.Identity, fence.Mark, marked = m.Fence.Identity, name, true
	}
	var statements []string
	if !marked {
		if now.taken {
			err = abandonTakeover(ctx, tx, s, sub, now.takeover)
		}
		if err != nil || !now.enabled && !halted && !now.taken {
			return fence, err
		}
		fence.Mark = mark.Fence(s.Database(), sub.ID, sub.Provider, lost)
		fence.Identity.StartedAt = 0 // the mark does not store it
		statements = append(statements, "SELECT pg_catalog.pg_replication_origin_create("+postgres.Literal(fence.Mark)+")")
	}
	if now.enabled {
		if err := markSkipped(ctx, tx, s, sub); err != nil {
			return fence, err
		}
		statements = append(statements, t.Disable(now.name))
	}
	if len(statements) == 0 {
		return fence, nil
	}
	return fence, postgres.DDL(ctx, tx, strings.Join(statements, "; "))
}

// markSkipped records on the server that the subscription has skipped a transaction, because the catalogs forget that when the
// subscription is altered.
func markSkipped(ctx context.Context, tx postgres.Tx, s *postgres.Server, sub topology.Subscription) error {
	if !sub.Skipped {
		return nil
	}
	name := mark.Skipped(s.Database(), sub.ID, sub.Provider)
	have, err := postgres.LockMarks(ctx, tx, name)
	if err != nil || slices.Contains(have, name) {
		return err
	}
	return postgres.CreateMark(ctx, tx, name)
}

// Unfence enables the subscription of a fence and removes its mark in one transaction.
// Without a mark it does nothing: it was done already, or Healer did not disable the
// subscription.
func (e *Engine) Unfence(ctx context.Context, node string, fence topology.Fence) error {
	s, err := e.server(node)
	if err != nil || fence.Mark == "" {
		return err
	}
	m, ok := mark.ParseFence(s.Database(), fence.Mark)
	if !ok {
		return codes.New("bad_mark").Errorf("%s: internal error: cannot enable subscription %q again, because "+
			"replication origin %q, which marks it as disabled by Healer, is not named as expected in database %s "+
			"(please report this as a bug)", node, fence.Subscription, fence.Mark, s.Database())
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		now, err := lockSubscription(ctx, tx, s, t, m.Subscription)
		if err != nil || !slices.Contains(now.fences, fence.Mark) {
			return err
		}
		if err := postgres.DropMark(ctx, tx, fence.Mark); err != nil || !now.exists || now.enabled {
			return err
		}
		return postgres.DDL(ctx, tx, t.Enable(now.name))
	})
}

// Name adds the lost server's identity, as confirmed by an operator, to a fence mark that has none. It does nothing if the mark
// is gone or already has one.
func (e *Engine) Name(ctx context.Context, node string, fence topology.Fence, lost topology.Identity) error {
	return e.rename(ctx, node, fence, lost, false)
}

// rename implements Name. With replace, it also overwrites an identity that the mark already has.
func (e *Engine) rename(ctx context.Context, node string, fence topology.Fence, lost topology.Identity, replace bool) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	m, ok := mark.ParseFence(s.Database(), fence.Mark)
	if !ok || m.Fence.Identity.Known() && !replace {
		return nil
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		marks, err := postgres.LockMarks(ctx, tx, mark.FencesOf(s.Database(), m.Subscription))
		if err != nil || !slices.Contains(marks, fence.Mark) {
			return err
		}
		if err := postgres.DropMark(ctx, tx, fence.Mark); err != nil {
			return err
		}
		return postgres.CreateMark(ctx, tx, mark.Fence(s.Database(), m.Subscription, m.Fence.Origin, lost))
	})
}

// awaitStop waits until a disabled subscription has no worker; a worker rereads its subscription before each transaction. Two
// kinds of worker would take too long and are terminated. One that is still connecting to an unresponsive provider has received
// nothing, but holds the replication origin, which the recovery needs, until TCP times out. One that is waiting for the rest of
// a transaction also holds that transaction's locks, until wal_receiver_timeout.
func (e *Engine) awaitStop(ctx context.Context, s *postgres.Server, t nodeDialect, id uint32) error {
	ctx, cancel := context.WithTimeout(ctx, stopLimit)
	defer cancel()
	var denied error
	for {
		now, ok, err := e.byID(ctx, s, id)
		if err == nil && (!ok || len(now.Workers) == 0) {
			return nil
		}
		if err == nil && denied == nil && now.Stopped(t) {
			var ended int
			// Healer's role may not terminate a superuser's worker. One that is just starting ends by itself.
			err = s.JSON(ctx, &ended, t.EndConnecting(), int64(id))
			if postgres.Is(err, "42501") {
				denied, err = err, nil
			}
		}
		if err == nil {
			err = postgres.Pause(ctx, pollEvery)
		}
		if err != nil && denied != nil {
			return denied
		}
		if errors.Is(err, context.DeadlineExceeded) {
			return codes.New("worker_running").On(s.Name()).Transient().
				Errorf("subscription %q is disabled, but its apply worker is still in a transaction: %w", now.Name, err)
		}
		if err != nil {
			return err
		}
	}
}

func noSubscription(s *postgres.Server, sub topology.Subscription) error {
	return codes.New("no_subscription").On(s.Name()).
		Remedy("its replication progress was lost with it: rebuild the node").
		Errorf("subscription %q (oid %d) does not exist", sub.Name, sub.ID)
}

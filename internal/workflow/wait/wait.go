package wait

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/unique/unblock"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// takeoverPoll is how often a wait checks for links that a killed run has left taken over.
	takeoverPoll = 5 * time.Second
	// lockRetryPause is how long to pause when another session is resolving the duplicates.
	lockRetryPause = 200 * time.Millisecond
)

// Engine is what waits need of the mesh. *engine.Engine satisfies it.
type Engine interface {
	Barrier(ctx context.Context, pairs []engine.Pair) error
	Resume(ctx context.Context, node, subscription string) (bool, error)
	Progress(ctx context.Context, node, originName string, flush bool) (topology.LSN, error)
	Lacking(ctx context.Context, node, subscription string) string
}

// Waiter is what the waits of one run of a plan share. It is safe for concurrent use.
type Waiter struct {
	*step.Nodes
	// Paused reports whether operators have paused the healing of a node. Like the planner, a wait then starts no resolution of
	// duplicates on that node's links. It may be nil.
	Paused func(node string) bool
	// Supply enables a subscription after giving its node the rows that Spock has missed. It is set by a plan during
	// which the node's agent does not do that.
	Supply func(ctx context.Context, node, subscription string) (bool, error)

	engine     Engine
	duplicates *linkheal.Resolver

	// resolving is held while duplicates are resolved.
	resolving sync.RWMutex

	mu sync.Mutex
	// failures has the failure count of each apply worker at the last poll.
	failures map[worker]int64
	halted   map[worker]halted
	// replaying are the laggards whose gap is still being replayed.
	replaying map[string]bool
	// removed are the rows that were removed and that no gap is known to have touched. Remember records them, so that they get
	// compared.
	removed []*keyset.Touched
	// resolved are the duplicates that no step has reported yet.
	resolved topology.ConflictLog
}

// New makes a Waiter without contacting any server. Call ForgetRemoved at the end of the plan's run.
func New(e Engine, nodes *step.Nodes, duplicates *linkheal.Resolver) *Waiter {
	return &Waiter{
		Nodes: nodes, engine: e, duplicates: duplicates,
		failures: map[worker]int64{}, halted: map[worker]halted{}, replaying: map[string]bool{},
	}
}

// Options say what a wait may do about stopped links.
type Options struct {
	// Nodes are those whose apply workers are watched, and whose rows decide a duplicate.
	Nodes []string
	// Unblock opens the sessions for removing outdated rows; nil if the plan cannot introduce such rows. On an error it returns
	// the sessions that are already open. The plan must compare the removed rows afterwards.
	Unblock func(context.Context) (Scope, error)
	// CompareLater records the affected rows on the servers for a later comparison instead of comparing them now; see
	// linkheal.Options.
	CompareLater bool
	// Copy, if not empty, is the one of the Nodes that is being filled from Source. Its rows are ignored in
	// resolving duplicates.
	Copy, Source string
	// Limit, if not 0, bounds the wait, but does not break off the resolution of a duplicate.
	Limit time.Duration
	// GiveUp ends the wait if an apply worker on one of these servers keeps failing for another reason.
	GiveUp []Server
}

// Wait is one wait, or several in sequence. Poll may be called concurrently with Await.
type Wait struct {
	r       *Waiter
	options Options
	// failures are the failure counts at the last poll. They start from the run's counts, because a worker that failed just
	// before the wait may not retry for several seconds.
	failures map[worker]int64
	// takeoversPolled is when the wait last checked for links that are taken over.
	takeoversPolled time.Time
	// justRemoved is set if the last poll removed rows.
	justRemoved bool
	removed     atomic.Int64
	// awaited is what Await waits for; nil at other times.
	awaited atomic.Pointer[awaited]
}

type awaited struct {
	pairs     []engine.Pair
	interrupt context.CancelCauseFunc
}

// stoppedLinks is the cause with which Poll interrupts Await.
type stoppedLinks []linkheal.Stopped

func (stoppedLinks) Error() string { return "replication has stopped at a duplicate key" }

// Begin makes a Wait without contacting any server.
func (r *Waiter) Begin(o Options) *Wait {
	r.mu.Lock()
	defer r.mu.Unlock()
	return &Wait{r: r, options: o, failures: maps.Clone(r.failures), takeoversPolled: time.Now()}
}

// Barrier returns a function that waits for the pairs. It may be called by several goroutines at once.
func (r *Waiter) Barrier(o Options, pairs []engine.Pair) bykey.Barrier {
	return func(ctx context.Context) error { return r.Begin(o).Run(ctx, pairs, nil) }
}

// Run calls Await, and calls Poll periodically until that returns.
func (f *Wait) Run(ctx context.Context, pairs []engine.Pair, touched []*keyset.Touched) error {
	return unblock.Meanwhile(ctx,
		func(ctx context.Context) error { return f.Await(ctx, pairs) },
		func(ctx context.Context) { f.Poll(ctx, touched) })
}

// Await returns when, for each pair, To has applied everything that From had committed. It resolves any duplicates that Poll
// finds on these links in the meantime.
func (f *Wait) Await(ctx context.Context, pairs []engine.Pair) error {
	// Only a successful resolution restarts the time limit, because another session may hold the lock for a long time.
	for since := time.Now(); ; {
		err := f.untilStopped(ctx, pairs, since)
		links, stopped := errors.AsType[stoppedLinks](err)
		if !stopped {
			return err
		}
		err = f.resolve(ctx, links)
		if err == nil {
			since = time.Now()
		} else if topology.ClassOf(err) == topology.Conflict {
			err = postgres.Pause(ctx, lockRetryPause)
		}
		if err != nil {
			return err
		}
	}
}

// AwaitOnly is like Await, but resolves no duplicates. The caller handles them itself if the wait does not end in time.
func (f *Wait) AwaitOnly(ctx context.Context, pairs []engine.Pair) error {
	return f.r.barrier(ctx, pairs)
}

// untilStopped waits for replication to catch up. If that is interrupted, it returns the cause. The time limit counts from since.
func (f *Wait) untilStopped(ctx context.Context, pairs []engine.Pair, since time.Time) error {
	watched, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	f.awaited.Store(&awaited{pairs, interrupt})
	defer f.awaited.Store(nil)
	if f.options.GiveUp != nil {
		defer Watch(watched, f.options.GiveUp, f.r.engine.Lacking, func(why *planner.Refusal) {
			if why != nil && why.Reason == planner.ApplyFails {
				interrupt(codes.New(string(why.Reason)).On(why.Node).
					Remedyf("%s; then run the command again", why.Remedy).
					Errorf("%s", why.Why))
			}
		})()
	}
	limited := watched
	if f.options.Limit > 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithDeadline(watched, since.Add(f.options.Limit))
		defer cancel()
	}
	err := f.r.barrier(limited, pairs)
	if cause := context.Cause(watched); err != nil && ctx.Err() == nil && cause != nil {
		return cause
	}
	return err
}

// Poll handles the apply workers that have failed since the last poll. touched are the keys that a gap has written. Anything
// that cannot be read is retried at the next poll.
func (f *Wait) Poll(ctx context.Context, touched []*keyset.Touched) {
	if !f.r.resolving.TryRLock() {
		return
	}
	defer f.r.resolving.RUnlock()
	nodes := f.r.Alive(f.options.Nodes)
	workers := f.r.withHalted(nodes, f.failing(ctx, nodes))
	blocked := f.r.blockedByRow(workers)
	var removed map[string]int
	var err error
	if len(blocked) > 0 && f.options.Unblock != nil {
		removed, err = f.remove(ctx, nodes, blocked, touched)
		f.removed.Add(int64(sum(removed)))
	}
	// Do not resolve duplicates right after a removal, because the failure may predate it. Nor if a removal is waiting for an
	// operator's approval, because resolving would remove the row anyway.
	stale := f.justRemoved
	f.justRemoved = sum(removed) > 0
	if f.justRemoved || stale || permit.Withheld(err) || !f.interruptAtDuplicates(ctx, blocked) {
		f.r.resume(ctx, workers, removed)
	}
}

// Removed returns how many rows the polls have tried to remove.
func (f *Wait) Removed() int { return int(f.removed.Load()) }

// interruptAtDuplicates interrupts Await if links have stopped at a duplicate, so that Await heals them. It
// reports whether it did.
func (f *Wait) interruptAtDuplicates(ctx context.Context, failing []worker) bool {
	now := f.awaited.Load()
	if now == nil {
		return false
	}
	var links stoppedLinks
	suspects := slices.DeleteFunc(slices.Clone(now.pairs), func(p engine.Pair) bool {
		paused := f.r.Paused != nil && (f.r.Paused(p.From) || f.r.Paused(p.To))
		return paused || !slices.ContainsFunc(failing, func(w worker) bool { return w.node == p.To })
	})
	if len(suspects) > 0 {
		links = f.r.duplicates.Blocked(ctx, suspects)
	}
	if len(links) == 0 && time.Since(f.takeoversPolled) >= takeoverPoll {
		links, f.takeoversPolled = f.r.duplicates.Begun(ctx, now.pairs), time.Now()
	}
	if len(links) > 0 {
		now.interrupt(links)
	}
	return len(links) > 0
}

// resolve heals the links. The rows on a node that is being filled have the commit timestamps of the copy, which say nothing
// about when they were originally written. So the other nodes resolve the duplicate among themselves first, and that node then
// takes the version of its source.
func (f *Wait) resolve(ctx context.Context, links []linkheal.Stopped) error {
	o := f.options
	others := slices.DeleteFunc(slices.Clone(o.Nodes), func(n string) bool { return n == o.Copy })
	ofCopy := slices.DeleteFunc(slices.Clone(links), func(l linkheal.Stopped) bool { return l.To != o.Copy })
	switch {
	case len(ofCopy) > 0:
		if err := f.r.Barrier(Options{Nodes: others, GiveUp: o.GiveUp}, step.Mutual(others))(ctx); err != nil {
			return err
		}
		return f.r.resolve(ctx, ofCopy, linkheal.Options{Nodes: o.Nodes, Keep: o.Source, Only: o.Copy})
	case slices.ContainsFunc(links, func(l linkheal.Stopped) bool { return l.From == o.Copy }): // a client has written to it
		others = o.Nodes
	}
	return f.r.resolve(ctx, links, linkheal.Options{Nodes: others, CompareLater: o.CompareLater})
}

func (r *Waiter) resolve(ctx context.Context, links []linkheal.Stopped, o linkheal.Options) error {
	r.resolving.Lock()
	defer r.resolving.Unlock()
	res, err := r.duplicates.Resolve(ctx, links, o)
	if res.Conflicts != nil {
		r.mu.Lock()
		r.resolved.Merge(*res.Conflicts)
		r.mu.Unlock()
	}
	if err == nil {
		r.enabled(links)
		r.Log.Warn("resolved duplicate keys that had stopped replication", "links", links, "evidence", res.Evidence)
	}
	return err
}

// WithResolved wraps a step so that its conflicts include the duplicates that were resolved while it waited.
func (r *Waiter) WithResolved(apply step.Apply) step.Apply {
	return func(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
		res, err := apply(ctx, p, s)
		r.mu.Lock()
		defer r.mu.Unlock()
		all := r.resolved
		r.resolved = (topology.ConflictLog{})
		if all.Total() == 0 {
			return res, err
		}
		if res.Conflicts != nil {
			all.Merge(*res.Conflicts)
		}
		res.Conflicts = &all
		return res, err
	}
}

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
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/keyset"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/unique/unblock"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// begunEvery is how often a wait looks for links that a killed run has left taken over.
	begunEvery = 5 * time.Second
	// turnPause is how long a wait leaves duplicates to another session before it looks again.
	turnPause = 200 * time.Millisecond
)

// Engine is what waits need of the mesh. *engine.Engine satisfies it.
type Engine interface {
	Barrier(ctx context.Context, pairs []engine.Pair) error
	Resume(ctx context.Context, node, subscription string) (bool, error)
	Progress(ctx context.Context, node, originName string, flush bool) (topology.LSN, error)
	Lacking(ctx context.Context, node, subscription string) string
}

// Waiter is what the waits of one run share. It is safe for concurrent use.
type Waiter struct {
	*step.Nodes
	// Paused reports whether operators have paused the healing of a node. As the planner does, a wait then begins no
	// resolution on its links. It may be nil.
	Paused func(node string) bool

	engine     Engine
	duplicates *linkheal.Resolver

	// resolving is held while duplicates are resolved.
	resolving sync.RWMutex

	mu sync.Mutex
	// failures is how often each apply worker had failed at the last look.
	failures map[worker]int64
	halted   map[worker]halted
	// carrying are the laggards that do not have their gap yet.
	carrying map[string]bool
	// removed are the rows of Remember.
	removed []*keyset.Touched
	// resolved are the duplicates that no step has reported yet.
	resolved topology.ConflictLog
}

// New asks no server. ForgetRemoved frees what the run's waits have left.
func New(e Engine, nodes *step.Nodes, duplicates *linkheal.Resolver) *Waiter {
	return &Waiter{
		Nodes: nodes, engine: e, duplicates: duplicates,
		failures: map[worker]int64{}, halted: map[worker]halted{}, carrying: map[string]bool{},
	}
}

// Options say what a wait may do about stopped links.
type Options struct {
	// Nodes are those whose apply workers are watched, and whose rows decide a duplicate.
	Nodes []string
	// Unblock opens the sessions by which outdated rows are removed; nil if the plan brings no such rows. On an error
	// it returns those that are open. The plan has to compare what was removed.
	Unblock func(context.Context) (Scope, error)
	// CompareLater is that of linkheal.Options.
	CompareLater bool
	// Copy, if not empty, is one of the Nodes that is being filled from Source. Its rows decide nothing.
	Copy, Source string
	// Limit, if not 0, bounds the wait, but does not break off the resolution of a duplicate.
	Limit time.Duration
	// GiveUp ends the wait if an apply worker on one of these servers keeps failing for another reason.
	GiveUp []Server
}

// Wait is one wait, or several that follow each other. Look may be called beside Await.
type Wait struct {
	r       *Waiter
	options Options
	// failures are the counts at the last look. They begin with the run's: a worker that failed
	// before the wait may pause for seconds.
	failures map[worker]int64
	// lookedForBegun is when it last looked for links that are taken over.
	lookedForBegun time.Time
	// justRemoved is set if the last look has removed rows.
	justRemoved bool
	removed     atomic.Int64
	// awaited is what Await waits for; nil at other times.
	awaited atomic.Pointer[awaited]
}

type awaited struct {
	pairs     []engine.Pair
	interrupt context.CancelCauseFunc
}

// stoppedLinks is the cause with which a look interrupts Await.
type stoppedLinks []linkheal.Stopped

func (stoppedLinks) Error() string { return "links have stopped at a duplicate" }

// Begin asks no server.
func (r *Waiter) Begin(o Options) *Wait {
	r.mu.Lock()
	defer r.mu.Unlock()
	return &Wait{r: r, options: o, failures: maps.Clone(r.failures), lookedForBegun: time.Now()}
}

// Barrier returns a function that waits for the pairs. It may be called by several goroutines at once.
func (r *Waiter) Barrier(o Options, pairs []engine.Pair) bykey.Barrier {
	return func(ctx context.Context) error { return r.Begin(o).Run(ctx, pairs, nil) }
}

// Run is Await with looks meanwhile.
func (f *Wait) Run(ctx context.Context, pairs []engine.Pair, touched []*keyset.Touched) error {
	return unblock.Meanwhile(ctx,
		func(ctx context.Context) error { return f.Await(ctx, pairs) },
		func(ctx context.Context) { f.Look(ctx, touched) })
}

// Await returns when each pair's To has applied what its From had committed. It resolves the duplicates that Look
// finds on these links meanwhile.
func (f *Wait) Await(ctx context.Context, pairs []engine.Pair) error {
	// Only a resolution renews the limit: another session may keep its turn for long.
	for since := time.Now(); ; {
		err := f.untilStopped(ctx, pairs, since)
		links, stopped := errors.AsType[stoppedLinks](err)
		if !stopped {
			return err
		}
		if err = f.resolve(ctx, links); err == nil {
			since = time.Now()
		} else if topology.ClassOf(err) == topology.Conflict {
			err = postgres.Pause(ctx, turnPause)
		}
		if err != nil {
			return err
		}
	}
}

// AwaitOnly is Await for a caller that decides about duplicates itself, if the wait does not end in time.
func (f *Wait) AwaitOnly(ctx context.Context, pairs []engine.Pair) error {
	return f.r.barrier(ctx, pairs)
}

// untilStopped is the barrier, or the cause for which it was interrupted. The limit counts from since.
func (f *Wait) untilStopped(ctx context.Context, pairs []engine.Pair, since time.Time) error {
	watched, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	f.awaited.Store(&awaited{pairs, interrupt})
	defer f.awaited.Store(nil)
	if f.options.GiveUp != nil {
		defer Watch(watched, f.options.GiveUp, f.r.engine.Lacking, func(why *planner.Refusal) {
			if why != nil && why.Reason == planner.ApplyFails {
				interrupt(&topology.Fault{
					Class: topology.Permanent, Code: string(why.Reason), Node: why.Node,
					Hint: why.Remedy + "; then run the command again", Err: errors.New(why.Why),
				})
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

// Look deals with the apply workers that have failed since the last look. touched are keys that a gap has written.
// What cannot be read is tried again at the next look.
func (f *Wait) Look(ctx context.Context, touched []*keyset.Touched) {
	if !f.r.resolving.TryRLock() {
		return
	}
	defer f.r.resolving.RUnlock()
	nodes := f.r.Alive(f.options.Nodes)
	workers := f.r.withHalted(nodes, f.failing(ctx, nodes))
	inTheWay := f.r.blockedByRow(workers)
	var removed map[string]int
	var err error
	if len(inTheWay) > 0 && f.options.Unblock != nil {
		removed, err = f.remove(ctx, nodes, inTheWay, touched)
		f.removed.Add(int64(sum(removed)))
	}
	// A failure that is seen right after a removal may be from before it. And a removal that operators have held back
	// must not happen by another way.
	stale := f.justRemoved
	if f.justRemoved = sum(removed) > 0; f.justRemoved || stale || permit.Withheld(err) || !f.interruptAtDuplicates(ctx, inTheWay) {
		f.r.resume(ctx, workers, removed)
	}
}

// Removed returns how many rows the looks have tried to remove.
func (f *Wait) Removed() int { return int(f.removed.Load()) }

// interruptAtDuplicates reports whether it has given Await links to heal.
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
	if len(links) == 0 && time.Since(f.lookedForBegun) >= begunEvery {
		links, f.lookedForBegun = f.r.duplicates.Begun(ctx, now.pairs), time.Now()
	}
	if len(links) > 0 {
		now.interrupt(links)
	}
	return len(links) > 0
}

// resolve heals the links. The rows of a copy have the commit timestamps of the copying, which say nothing about when
// they were written. So the other nodes decide among themselves first, and the copy then follows its source.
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
		r.Log.Warn("resolved duplicates that had stopped links", "links", links, "evidence", res.Evidence)
	}
	return err
}

// WithResolved adds the duplicates that were resolved while a step waited to its conflicts.
func (r *Waiter) WithResolved(apply step.Apply) step.Apply {
	return func(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
		res, err := apply(ctx, p, s)
		r.mu.Lock()
		defer r.mu.Unlock()
		all := r.resolved
		if r.resolved = (topology.ConflictLog{}); all.Total() == 0 {
			return res, err
		}
		if res.Conflicts != nil {
			all.Merge(*res.Conflicts)
		}
		res.Conflicts = &all
		return res, err
	}
}

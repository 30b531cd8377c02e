package agent

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"healer/internal/primary"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// While a node catches up, the pause between two checks is a twentieth of the time waited so far, within these limits.
const (
	catchUpSoonest = 15 * time.Millisecond
	catchUpLatest  = 2 * time.Second
)

// catchUpGoal says what a node has to catch up with.
type catchUpGoal struct {
	origins func(planner.World) []string
	// waiting is called with the reason why the node has not caught up yet.
	waiting func(w planner.World, why string)
	// If acknowledged is set, the node needs every commit that a lost origin has acknowledged to its clients, and not only
	// those that the survivors have.
	acknowledged bool
	// prepare, if not nil, is called with each observation. If it reports that it has changed something, earlier observations
	// no longer count.
	prepare func(ctx context.Context, w planner.World) (acted bool, err error)
}

// await waits until this agent's node has applied every transaction of the origins that is available from the origins
// themselves or from any survivor. It returns the observation that shows this. It fails only if ctx ends or prepare returns an
// error.
func (wr *writable) await(ctx context.Context, goal catchUpGoal) (planner.World, error) {
	var b barrier
	defer b.stop()
	for began, sure := time.Now(), false; ctx.Err() == nil; {
		passed := b.passed()
		w := wr.observer().readNow(ctx)
		acted, err := goal.prepared(ctx, w)
		if err != nil {
			return w, err
		}
		lack := goal.lacks(w, wr.node)
		same := slices.Equal(lack.Live, b.from) && !acted
		switch {
		case lack.Why == "" && sure && same && passed:
			return w, nil
		case !same || !b.running() && !b.passed():
			b.begin(ctx, wr.engine, lack.Live, wr.node)
		}
		if sure = lack.Why == ""; sure && b.passed() {
			continue
		}
		if sure {
			lack.Why = b.why(wr.node)
		}
		goal.waiting(w, lack.Why)
		b.wait(ctx, min(max(time.Since(began)/20, catchUpSoonest), catchUpLatest))
	}
	return planner.World{}, ctx.Err()
}

func (g catchUpGoal) lacks(w planner.World, node string) primary.Lack {
	origins := g.origins(w)
	lack := primary.Lacks(w, node, origins)
	if lack.Why == "" && g.acknowledged {
		lack.Why = unconfirmed(w, slices.DeleteFunc(slices.Clone(origins), func(o string) bool { return o == node || slices.Contains(lack.Live, o) }))
	}
	return lack
}

func (g catchUpGoal) prepared(ctx context.Context, w planner.World) (acted bool, err error) {
	if g.prepare == nil || ctx.Err() != nil {
		return false, ctx.Err()
	}
	return g.prepare(ctx, w)
}

// barrier waits in the background until a node has applied everything that other nodes had committed when the wait began.
type barrier struct {
	task
	from []string
	// err is the result once the wait has ended. failure is the error code of the previous attempt.
	err     error
	failure string
}

func (b *barrier) begin(ctx context.Context, e *engine.Engine, from []string, to string) {
	b.stop()
	var fault *topology.Fault
	if b.failure = ""; errors.As(b.err, &fault) {
		b.failure = fault.Code
	}
	if b.from, b.err = from, nil; len(from) == 0 {
		return
	}
	var pairs []engine.Pair
	for _, origin := range from {
		pairs = append(pairs, engine.Pair{From: origin, To: to})
	}
	b.start(ctx, func(ctx context.Context) { b.err = e.Barrier(ctx, pairs) })
}

func (b *barrier) passed() bool { return !b.running() && b.err == nil }

// why describes what the barrier waits for. It includes only the code of an error and not its message, because the text is
// served without authentication.
func (b *barrier) why(to string) string {
	why := to + " has not applied all that " + strings.Join(b.from, " and ") + " wrote"
	if b.failure != "" {
		why += " (" + b.failure + ")"
	}
	return why
}

// wait returns after d, or as soon as the node has caught up.
func (b *barrier) wait(ctx context.Context, d time.Duration) {
	limit := time.NewTimer(d)
	defer limit.Stop()
	var ended <-chan struct{}
	if b.running() {
		ended = b.done
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-limit.C:
			return
		case <-ended:
			if ended = nil; b.err == nil {
				return
			}
		}
	}
}

// task is a goroutine that can be stopped and restarted. The zero value is not running.
type task struct {
	cancel context.CancelFunc
	done   chan struct{}
}

func (t *task) start(ctx context.Context, run func(context.Context)) {
	t.stop()
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	t.cancel, t.done = cancel, done
	go func() {
		defer close(done)
		run(ctx)
	}()
}

func (t *task) running() bool {
	select {
	case <-t.done:
		return false
	default:
		return t.done != nil
	}
}

// stop cancels the goroutine and waits for it to end.
func (t *task) stop() {
	if t.done != nil {
		t.cancel()
		<-t.done
	}
}

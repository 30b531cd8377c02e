package session

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Start runs the clients until ctx ends or stop is called. That waits for them, and may be called again.
func Start(ctx context.Context, clients []func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var done sync.WaitGroup
	for _, run := range clients {
		done.Go(func() { run(ctx) })
	}
	return func() {
		cancel()
		done.Wait()
	}
}

// Turn limits one transaction. The end of ctx does not interrupt it, because its outcome would then be unknown.
func Turn(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), limit)
}

// Pause draws a pause with that mean.
func Pause(dice *rand.Rand, mean time.Duration) time.Duration {
	return mean/2 + time.Duration(dice.Int64N(int64(mean)))
}

// Weighted draws one of all, each as often as its weight says.
func Weighted[T any](dice *rand.Rand, all []T, weight func(T) int) T {
	sum := 0
	for _, x := range all {
		sum += weight(x)
	}
	for at := dice.IntN(sum) - weight(all[0]); at >= 0; at -= weight(all[0]) {
		all = all[1:]
	}
	return all[0]
}

// Log is what clients have recorded. Several may use it at once.
type Log[T any] struct {
	mu  sync.Mutex
	all []T
}

// Add appends entries.
func (l *Log[T]) Add(entries ...T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, entries...)
}

// All returns the entries so far, which the caller must not change.
func (l *Log[T]) All() []T {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clip(l.all)
}

// Last returns the latest entry, or a zero one.
func (l *Log[T]) Last() (last T) {
	if all := l.All(); len(all) > 0 {
		last = all[len(all)-1]
	}
	return last
}

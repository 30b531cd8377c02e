package verification

import (
	"context"
	"maps"
	"sync"
	"time"

	"healer/internal/concurrent/beat"
	"healer/internal/mesh"
	"healer/topology"
)

// waitTimes measures how long tables have been waiting for their comparison. Its clock stops during waits for replication,
// because rows that an apply worker has not applied yet cannot be compared. It is safe for concurrent use.
type waitTimes struct {
	// added is signalled when a table is added.
	added chan struct{}

	mu     sync.Mutex
	tables map[topology.TableName]waitTime
	// The clock shows the time from origin until stopped, or until now if stopped is zero.
	origin, stopped time.Time
}

// waitTime holds the clock's reading when a table was first added, and the wall time at which it was last added.
type waitTime struct {
	since time.Duration
	last  time.Time
}

func newWaitTimes() *waitTimes {
	return &waitTimes{added: make(chan struct{}, 1), tables: map[topology.TableName]waitTime{}, origin: time.Now()}
}

func (a *waitTimes) now() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.clock()
}

func (a *waitTimes) clock() time.Duration {
	if a.stopped.IsZero() {
		return time.Since(a.origin)
	}
	return a.stopped.Sub(a.origin)
}

// except wraps a wait for replication so that the clock stops while it runs. Only one goroutine may use the result at a time.
func (a *waitTimes) except(barrier mesh.Barrier) mesh.Barrier {
	return func(ctx context.Context) error {
		a.mu.Lock()
		began := time.Now()
		a.stopped = began
		a.mu.Unlock()
		defer func() {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.origin, a.stopped = a.origin.Add(time.Since(began)), time.Time{}
		}()
		return barrier(ctx)
	}
}

func (a *waitTimes) add(o Owed) {
	a.mu.Lock()
	defer a.mu.Unlock()
	entry, known := a.tables[o.Table]
	if !known {
		entry.since = a.clock()
	}
	a.tables[o.Table] = waitTime{entry.since, o.At}
	beat.Signal(a.added)
}

// compared records a comparison that started at the wall time began, when the clock showed clock. If the table was added again
// since then, it keeps waiting.
func (a *waitTimes) compared(table topology.TableName, began time.Time, clock time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if entry, known := a.tables[table]; known && !entry.last.Before(began) {
		a.tables[table] = waitTime{max(entry.since, clock), entry.last}
	} else {
		delete(a.tables, table)
	}
}

func (a *waitTimes) drop(gone func(topology.TableName) bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.tables, func(table topology.TableName, _ waitTime) bool { return gone(table) })
}

func (a *waitTimes) has(table topology.TableName) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, known := a.tables[table]
	return known
}

// oldest returns the table that has waited longest, or the zero name if none is waiting.
func (a *waitTimes) oldest() (table topology.TableName, waited time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := a.clock()
	for name, entry := range a.tables {
		if now-entry.since >= waited {
			table, waited = name, now-entry.since
		}
	}
	return table, waited
}

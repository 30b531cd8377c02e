package verification

import (
	"context"
	"maps"
	"sync"
	"time"

	"healer/internal/mesh"
	"healer/topology"
)

// arrears measures how long tables have waited for their comparison. Its clock stands while replication is waited for: rows
// that an apply worker has not delivered yet cannot be compared. It is safe for concurrent use.
type arrears struct {
	// added tells of a new table.
	added chan struct{}

	mu     sync.Mutex
	tables map[topology.TableName]arrear
	// The clock shows the time from origin until stopped, or until now if that is zero.
	origin, stopped time.Time
}

// arrear is what the clock showed when a table was first added, and the time at which it last was.
type arrear struct {
	since time.Duration
	last  time.Time
}

func newArrears() *arrears {
	return &arrears{added: make(chan struct{}, 1), tables: map[topology.TableName]arrear{}, origin: time.Now()}
}

func (a *arrears) now() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.clock()
}

func (a *arrears) clock() time.Duration {
	if a.stopped.IsZero() {
		return time.Since(a.origin)
	}
	return a.stopped.Sub(a.origin)
}

// except returns a barrier during which the clock stands. Only one goroutine may be in it.
func (a *arrears) except(barrier mesh.Barrier) mesh.Barrier {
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

func (a *arrears) add(o Owed) {
	a.mu.Lock()
	defer a.mu.Unlock()
	entry, known := a.tables[o.Table]
	if !known {
		entry.since = a.clock()
	}
	a.tables[o.Table] = arrear{entry.since, o.At}
	select {
	case a.added <- struct{}{}:
	default:
	}
}

// compared notes a comparison that began at that time, when the clock showed that. What was added later still waits.
func (a *arrears) compared(table topology.TableName, began time.Time, clock time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if entry, known := a.tables[table]; known && !entry.last.Before(began) {
		a.tables[table] = arrear{max(entry.since, clock), entry.last}
	} else {
		delete(a.tables, table)
	}
}

func (a *arrears) drop(gone func(topology.TableName) bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.tables, func(table topology.TableName, _ arrear) bool { return gone(table) })
}

func (a *arrears) has(table topology.TableName) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, known := a.tables[table]
	return known
}

// oldest returns the table that has waited longest; it has no name if there is none.
func (a *arrears) oldest() (table topology.TableName, waited time.Duration) {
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

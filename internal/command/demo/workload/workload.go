package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"healer/internal/lab/localpg"
)

// writersPerNode is the number of writers on each node; each has its own range of keys.
const writersPerNode = 2

// pace is the pause of each writer between two transactions.
const pace = 20 * time.Millisecond

// Workload is a set of writers. One whose server is gone keeps trying to reconnect.
type Workload struct {
	seed    uint64
	writers []*writer
	clerks  int

	ctx  context.Context //nolint:containedctx // the life of the writers, from Start to Stop
	stop context.CancelFunc
	done sync.WaitGroup
}

// Stats is what was written on one node.
type Stats struct {
	Node string
	// Transactions and Rows count what was committed.
	Transactions, Rows int64
	// Pause is the longest time between two commits of one writer since ResetPauses, including the
	// time since its last one.
	Pause time.Duration
}

type writer struct {
	mu    sync.Mutex
	stats Stats
	last  time.Time
}

// Start starts writers on the nodes, until ctx ends or Stop is called. The seed makes the transactions repeatable.
func Start(ctx context.Context, nodes []*localpg.Server, seed uint64) *Workload {
	w := &Workload{seed: seed}
	w.ctx, w.stop = context.WithCancel(ctx)
	for _, n := range nodes {
		for range writersPerNode {
			wr := &writer{stats: Stats{Node: n.Name()}, last: time.Now()}
			w.writers = append(w.writers, wr)
			w.steadily(n, w.newClerk(n).any, wr.committed)
		}
	}
	return w
}

// newClerk gives a clerk the next range of keys.
func (w *Workload) newClerk(on *localpg.Server) *clerk {
	n := w.clerks
	w.clerks++
	return &clerk{node: on.Name(), rng: rand.New(rand.NewPCG(w.seed, uint64(n))), next: int64(n)*rangeSize + 1}
}

// Stop stops the writers and waits for them. It may be called again.
func (w *Workload) Stop() {
	w.stop()
	w.done.Wait()
}

// Stats returns the totals for each node, in the order given to Start.
func (w *Workload) Stats() []Stats {
	sums := make([]Stats, len(w.writers)/writersPerNode)
	now := time.Now()
	for i, wr := range w.writers {
		s := &sums[i/writersPerNode]
		wr.mu.Lock()
		s.Node = wr.stats.Node
		s.Transactions += wr.stats.Transactions
		s.Rows += wr.stats.Rows
		s.Pause = max(s.Pause, wr.stats.Pause, now.Sub(wr.last))
		wr.mu.Unlock()
	}
	return sums
}

// ResetPauses begins a new measurement of pauses.
func (w *Workload) ResetPauses() {
	for _, wr := range w.writers {
		wr.mu.Lock()
		wr.stats.Pause = 0
		wr.mu.Unlock()
	}
}

func (wr *writer) committed(rows int64) {
	wr.mu.Lock()
	defer wr.mu.Unlock()
	now := time.Now()
	wr.stats.Transactions++
	wr.stats.Rows += rows
	wr.stats.Pause = max(wr.stats.Pause, now.Sub(wr.last))
	wr.last = now
}

// Burst is many rows that one node has written at once.
type Burst struct {
	Transactions, Rows int64
	// Customers and Orders are those that the burst has written and not deleted.
	Customers, Orders []int64
}

// Burst writes at least so many rows on a node: orders with their lines, updates and deletes, in
// transactions of 1 to 12 rows. It calls progress with the rows written so far after each.
func (w *Workload) Burst(ctx context.Context, on *localpg.Server, rows int, progress func(done int64)) (Burst, error) {
	c := w.newClerk(on)
	var b Burst
	next := func() *transaction {
		if b.Rows >= int64(rows) {
			return nil
		}
		return c.burst()
	}
	err := session(ctx, on, next, func(changed int64) {
		b.Transactions++
		b.Rows += changed
		progress(b.Rows)
	})
	b.Customers, b.Orders = c.customers, c.orders
	if err != nil {
		return b, fmt.Errorf("burst on %s: %w", on.Name(), err)
	}
	return b, nil
}

// burst makes a transaction like any, but with more rows.
func (c *clerk) burst() *transaction {
	switch r := c.rng.IntN(100); {
	case len(c.customers) < 20:
		return c.register()
	case len(c.orders) < 20 || r < 80:
		return c.place(5 + c.rng.IntN(6))
	case r < 90:
		return c.ship()
	default:
		return c.cancel()
	}
}

// Share lets a node change these orders until Stop; their author must not change them any more. Most
// are updated repeatedly, one in ten is deleted with its lines. It returns at once.
func (w *Workload) Share(on *localpg.Server, orders []int64) {
	left, done := slices.Clone(orders), 0
	next := func() *transaction {
		if len(left) == 0 {
			return nil
		}
		at := done % len(left)
		if done%10 == 9 {
			return &transaction{sql: cancelSQL(left[at]), committed: func() { left = slices.Delete(left, at, at+1) }}
		}
		return &transaction{sql: shipSQL(left[at], on.Name())}
	}
	w.steadily(on, next, func(int64) { done++ })
}

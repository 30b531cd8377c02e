package workload

import (
	"context"
	"slices"
	"sync"

	"healer/internal/lab/localpg"
)

// SignUps is a client that registers one customer after the other, and remembers which commits were acknowledged.
type SignUps struct {
	mu  sync.Mutex
	ids []int64
}

// SignUp starts such a client on a node. It ends at its first error, or with Stop.
func (w *Workload) SignUp(on *localpg.Server) *SignUps {
	s, c := &SignUps{}, w.newClerk(on)
	w.done.Go(func() {
		_ = session(w.ctx, on, c.register, func(int64) { // the node is about to be killed
			s.mu.Lock()
			defer s.mu.Unlock()
			s.ids = c.customers
		})
	})
	return s
}

// Acknowledged returns the customers whose commits were acknowledged so far.
func (s *SignUps) Acknowledged() []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.ids)
}

// Present returns how many of these customers a node has.
func Present(ctx context.Context, on localpg.Connector, customers []int64) (int64, error) {
	return localpg.Value[int64](ctx, on, `select count(*) from customers where id = any($1)`, customers)
}

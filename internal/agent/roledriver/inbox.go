package roledriver

import (
	"sync"

	"healer/internal/concurrent/beat"
	"healer/internal/primary/role"
)

// inbox collects what arrives between two steps of the role.
type inbox struct {
	// A signal on due asks for a step.
	due chan struct{}

	mu       sync.Mutex
	requests []role.Request
	results  []role.Result
	stopping bool
	// replies has a channel for each request that is open.
	replies map[uint64]chan role.Reply
	lastID  uint64
}

// change runs f with the inbox locked, and asks for a step.
func (b *inbox) change(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
	beat.Signal(b.due)
}

func (b *inbox) take() role.Input {
	b.mu.Lock()
	defer b.mu.Unlock()
	in := role.Input{Requests: b.requests, Results: b.results, Stopping: b.stopping}
	b.requests = nil
	b.results = nil
	return in
}

func (b *inbox) ask(req role.Request) <-chan role.Reply {
	reply := make(chan role.Reply, 1)
	b.change(func() {
		b.lastID++
		req.ID = b.lastID
		b.replies[req.ID] = reply
		b.requests = append(b.requests, req)
	})
	return reply
}

func (b *inbox) reply(r role.Reply) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.replies[r.ID] <- r
	delete(b.replies, r.ID)
}

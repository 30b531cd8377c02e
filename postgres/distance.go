package postgres

import (
	"slices"
	"sync"
	"time"
)

// farFrom is the round-trip time at or above which a server counts as Far.
const farFrom = 10 * time.Millisecond

// samples is how many recent statements are used to estimate the round-trip time.
const samples = 32

// distance records how long recent statements took. The fastest one is the best estimate of the round-trip time, because slower
// ones also waited for the server or for a CPU.
type distance struct {
	mu    sync.Mutex
	took  [samples]time.Duration
	count int
}

func (d *distance) note(took time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.took[d.count%samples] = took
	d.count++
}

// RoundTrip estimates the round-trip time to the server from recent statements. It returns 0 before the first statement.
func (s *Server) RoundTrip() time.Duration {
	d := s.distance
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.count == 0 {
		return 0
	}
	return slices.Min(d.took[:min(d.count, samples)])
}

// Far reports whether round trips take so long that it pays to send more at once, and to open sessions ahead of
// their use.
func (s *Server) Far() bool { return s.RoundTrip() >= farFrom }

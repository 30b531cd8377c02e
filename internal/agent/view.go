package agent

import (
	"sync"
	"sync/atomic"
	"time"

	"healer/topology"
)

// view holds the last observation for the loops and the API.
type view struct {
	mu  sync.Mutex
	obs topology.Observation
	at  time.Time
	// next is closed when the next observation is stored.
	next chan struct{}
	// catalogs counts how often the catalogs were found to have changed.
	catalogs atomic.Int64
	// steady is cadence.steady as of the last pass of the reconcile loop.
	steady atomic.Bool
}

func newView() *view {
	return &view{next: make(chan struct{})}
}

func (v *view) observed(obs topology.Observation, at time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.obs, v.at = obs, at
	close(v.next)
	v.next = make(chan struct{})
}

func (v *view) observedAt() time.Time {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.at
}

// newer returns a channel that is closed when the mesh has been observed again.
func (v *view) newer() <-chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.next
}

func (v *view) observation() topology.Observation {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.obs
}

// snapshot returns the last observation and its time.
func (v *view) snapshot() (topology.Observation, time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.obs, v.at
}

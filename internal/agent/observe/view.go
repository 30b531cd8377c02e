package observe

import (
	"sync"
	"sync/atomic"
	"time"

	"healer/topology"
)

// View holds the last observation for the loops and the API.
type View struct {
	mu  sync.Mutex
	obs topology.Observation
	at  time.Time
	// freshest is the observation that began last, at freshestAt. It may be one that was made for the role alone.
	freshest   topology.Observation
	freshestAt time.Time
	// next is closed when the next observation is stored.
	next chan struct{}
	// steady is cadence.steady as of the last pass of the reconcile loop.
	steady atomic.Bool
}

// NewView returns an empty view.
func NewView() *View {
	return &View{next: make(chan struct{})}
}

// Store sets the last observation.
func (v *View) Store(obs topology.Observation, at time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.obs = obs
	v.at = at
	close(v.next)
	v.next = make(chan struct{})
}

// Newer returns a channel that is closed when the mesh has been observed again.
func (v *View) Newer() <-chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.next
}

// Steady reports whether the mesh has writes, and all its links keep up.
func (v *View) Steady() bool { return v.steady.Load() }

// Observation returns the last observation.
func (v *View) Observation() topology.Observation {
	obs, _ := v.Latest()
	return obs
}

// Latest returns the last observation and its time.
func (v *View) Latest() (topology.Observation, time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.obs, v.at
}

// offer keeps an observation that began at the given time as the freshest, unless another began later.
func (v *View) offer(obs topology.Observation, began time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if began.After(v.freshestAt) {
		v.freshest = obs
		v.freshestAt = began
	}
}

// Freshest returns the observation that began last, and when it did.
func (v *View) Freshest() (topology.Observation, time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.freshest, v.freshestAt
}

package sim

import (
	"context"
	"errors"
	"sync"
	"time"

	"healer/detector"
	"healer/internal/concurrent/beat"
	"healer/topology"
)

// World is the PostgreSQL servers, as probers see them.
type World struct {
	// Distance lies between each observer and the servers of other names; may be nil. Set it before
	// the first use.
	Distance *Distance

	mu      sync.Mutex
	servers map[string]*server
	cut     map[[2]string]bool // observer, server: no packet passes
	frozen  map[string]chan struct{}
}

// server is a server from one start to its end.
type server struct {
	id   topology.Identity
	gone chan struct{} // closed when it is killed
	hung chan struct{} // closed when it answers; replaced when it hangs
	ends chan struct{} // closed and replaced when it ends its sessions
}

// NewWorld starts a server of each name.
func NewWorld(names ...string) *World {
	w := &World{servers: map[string]*server{}, cut: map[[2]string]bool{}, frozen: map[string]chan struct{}{}}
	for i, n := range names {
		w.start(n, uint64(i+1), 1_700_000_000_000_000)
	}
	return w
}

func open() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// start starts a server.
func (w *World) start(name string, system uint64, started int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.servers[name] = &server{
		id:   topology.Identity{SystemID: system, Timeline: 1, StartedAt: started},
		gone: make(chan struct{}), hung: open(), ends: make(chan struct{}),
	}
}

// Restart starts a server again that was killed.
func (w *World) Restart(name string) {
	id := w.at(name).id
	w.start(name, id.SystemID, id.StartedAt+1_000_000)
}

// Kill ends the server, as SIGKILL does.
func (w *World) Kill(name string) { close(w.at(name).gone) }

// Hang makes the server accept and not answer, as SIGSTOP does.
func (w *World) Hang(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.servers[name].hung = make(chan struct{})
}

// Wake lets a server answer again after Hang.
func (w *World) Wake(name string) { close(w.at(name).hung) }

// EndSessions ends the server's sessions, as pg_terminate_backend does.
func (w *World) EndSessions(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	close(w.servers[name].ends)
	w.servers[name].ends = make(chan struct{})
}

func (w *World) at(name string) server {
	w.mu.Lock()
	defer w.mu.Unlock()
	return *w.servers[name]
}

// Sever cuts or restores the link from an observer to a server.
func (w *World) Sever(observer, name string, cut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut[[2]string{observer, name}] = cut
}

func (w *World) severed(observer, name string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.cut[[2]string{observer, name}]
}

// Freeze stops an observer, as SIGSTOP does to an agent, or lets it go on: what it
// waits for takes until then, whatever its deadline.
func (w *World) Freeze(observer string, on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch was := w.frozen[observer]; {
	case on && was == nil:
		w.frozen[observer] = make(chan struct{})
	case !on && was != nil:
		close(was)
		delete(w.frozen, observer)
	}
}

// thaw waits until the observer is not frozen.
func (w *World) thaw(observer string) {
	w.mu.Lock()
	c := w.frozen[observer]
	w.mu.Unlock()
	if c != nil {
		<-c
	}
}

// Prober returns the observer's prober of the named server.
func (w *World) Prober(observer, name string) detector.Prober { return prober{w, observer, name} }

// prober probes one server on behalf of an observer.
type prober struct {
	w              *World
	observer, name string
}

// distance is what lies between the observer and the server.
func (p prober) distance() *Distance {
	if p.observer == p.name {
		return nil
	}
	return p.w.Distance
}

// latency is how long a simulated server takes to answer a probe.
const latency = time.Millisecond

func fault(c detector.Condition) error {
	return &detector.ProbeError{Condition: c, Err: errors.New(string(c))}
}

// Connect implements detector.Prober.
func (p prober) Connect(ctx context.Context, dial time.Duration, accepted func()) (detector.Session, error) {
	defer p.w.thaw(p.observer)
	if p.w.severed(p.observer, p.name) {
		if beat.Sleep(ctx, dial) {
			return nil, fault(detector.HostSilent)
		}
		return nil, fault(detector.Hung)
	}
	s := p.w.at(p.name)
	handshake := latency + p.distance().handshake()
	if !beat.Sleep(ctx, min(handshake, dial)) {
		return nil, fault(detector.Hung)
	}
	if handshake > dial {
		return nil, fault(detector.HostSilent)
	}
	select {
	case <-s.gone:
		return nil, fault(detector.Refused)
	default:
	}
	accepted()
	if login := p.distance().login(); login > 0 && !beat.Sleep(ctx, login) {
		return nil, fault(detector.Hung)
	}
	select {
	case <-s.hung:
		return &session{prober: p, server: s}, nil
	case <-s.gone:
		return nil, fault(detector.EOF)
	case <-ctx.Done():
		return nil, fault(detector.Hung)
	}
}

type session struct {
	prober
	server server
}

// Identity implements detector.Session.
func (s *session) Identity() topology.Identity { return s.server.id }

// Unanswered implements detector.Session.
func (s *session) Unanswered() detector.Condition {
	if s.w.severed(s.observer, s.name) {
		return detector.HostSilent
	}
	return detector.Hung
}

// Close implements detector.Session.
func (s *session) Close() {}

// Ping implements detector.Session.
func (s *session) Ping(ctx context.Context) error {
	defer s.w.thaw(s.observer)
	if !beat.Sleep(ctx, latency+s.distance().exchange()) || s.w.severed(s.observer, s.name) {
		<-ctx.Done()
		return fault(detector.Hung)
	}
	select {
	case <-s.server.gone:
		return fault(detector.EOF) // a killed server does not answer
	default:
	}
	select {
	case <-s.server.gone:
		return fault(detector.EOF)
	case <-s.w.at(s.name).hung:
		return nil
	case <-ctx.Done():
		return fault(detector.Hung)
	}
}

// Wait implements detector.Session.
func (s *session) Wait(ctx context.Context, until time.Time) error {
	defer s.w.thaw(s.observer)
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	gone, ends := s.server.gone, s.server.ends
	if s.w.severed(s.observer, s.name) {
		gone, ends = nil, nil // the reset does not arrive either
	}
	select {
	case <-gone:
	case <-ends:
	case <-ctx.Done():
		return nil
	}
	pass(s.distance().segment())
	return fault(detector.EOF)
}

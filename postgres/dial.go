package postgres

import (
	"context"
	"net"
	"sync"
	"time"
)

// newDialer returns a dialer whose connections use keepalives.
func newDialer() *net.Dialer {
	return &net.Dialer{KeepAliveConfig: net.KeepAliveConfig{
		Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 3,
	}}
}

// sockets tracks a pool's network connections, including those on which the driver is cancelling a statement in the background.
// Closing them directly lets the pool close promptly when its server hangs; the driver would wait for an answer.
type sockets struct {
	dialer *net.Dialer
	life   context.Context //nolint:containedctx // the life of the pool, ended by close
	end    context.CancelFunc

	mu   sync.Mutex
	open map[*socket]struct{}
}

type socket struct {
	net.Conn
	of *sockets
}

func newSockets() *sockets {
	ctx, cancel := context.WithCancel(context.Background())
	return &sockets{dialer: newDialer(), life: ctx, end: cancel, open: make(map[*socket]struct{})}
}

// dial is a session.Dial.
func (s *sockets) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	conn, err := s.dialer.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	c := &socket{Conn: conn, of: s}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.life.Err() != nil {
		_ = conn.Close()
		return nil, net.ErrClosed
	}
	s.open[c] = struct{}{}
	return c, nil
}

// NetConn returns the underlying connection.
func (c *socket) NetConn() net.Conn { return c.Conn }

// Close implements net.Conn.
func (c *socket) Close() error {
	c.of.mu.Lock()
	delete(c.of.open, c)
	c.of.mu.Unlock()
	return c.Conn.Close()
}

// close closes all connections and prevents new ones.
func (s *sockets) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.end()
	for c := range s.open {
		_ = c.Conn.Close()
	}
	clear(s.open)
}

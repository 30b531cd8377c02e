package chaoslab

import (
	"context"
	"net"
	"os"
	"sync"
	"time"

	"healer/chaos/fault"
	"healer/internal/lab/localpg"
)

// wire is one connection to a server through a proxy. It can have several faults at once,
// and each ends by itself.
type wire struct {
	name  string
	proxy *localpg.Proxy
	up    localpg.Direction // the direction to the peer
	dial  func(ctx context.Context, addr string) (net.Conn, error)

	mu    sync.Mutex
	bends map[*fault.Bend]struct{}
}

var _ fault.Wire = (*wire)(nil)

// newWire returns a wire through a proxy. The layer decides which direction leads to the peer. The changes of a node
// flow from the server of the connection to its client, the peer; all else the other way.
func newWire(name string, layer fault.Layer, proxy *localpg.Proxy, dial func(context.Context, string) (net.Conn, error)) *wire {
	w := &wire{name: name, proxy: proxy, up: localpg.Up, dial: dial, bends: map[*fault.Bend]struct{}{}}
	if layer == fault.Replication {
		w.up = localpg.Down
	}
	return w
}

func dialHere(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp4", addr)
}

// Name implements fault.Wire.
func (w *wire) Name() string { return w.name }

// Bend implements fault.Wire.
func (w *wire) Bend(b fault.Bend) (undo func() error, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.bends[&b] = struct{}{}
	w.apply(b)
	return func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if _, there := w.bends[&b]; !there {
			return nil
		}
		delete(w.bends, &b)
		err := w.proxy.Heal()
		for b := range w.bends {
			w.apply(*b)
		}
		return err
	}, nil
}

// apply makes one fault. A half-open wire accepts new connections and sends nothing, like
// a host that drops packets.
func (w *wire) apply(b fault.Bend) {
	switch b.Cut {
	case fault.Both:
		w.proxy.Cut()
	case fault.ToPeer:
		w.proxy.Stall(w.up)
	case fault.FromPeer:
		w.proxy.Stall(1 - w.up)
	}
	if b.HalfOpen {
		w.proxy.Cut()
		w.proxy.Orphan()
	}
	if b.Delay > 0 {
		var sum time.Duration // a slow link between nodes that are far apart has both delays
		for other := range w.bends {
			sum += other.Delay
		}
		w.proxy.Delay(sum)
	}
	if b.Rate > 0 {
		w.proxy.Narrow(b.Rate)
	}
	if b.Refuse {
		w.proxy.Refuse()
	}
}

// Reset implements fault.Wire.
func (w *wire) Reset() (int, error) {
	n := w.proxy.Connections()
	w.proxy.Sever()
	return n, nil
}

// sslRequest is the message with which a client of PostgreSQL may ask for TLS before it
// logs in. Every server answers it with one byte.
func sslRequest() []byte { return []byte{0, 0, 0, 8, 4, 210, 22, 47} }

// Probe implements fault.Wire.
func (w *wire) Probe(ctx context.Context, within time.Duration) (time.Duration, error) {
	begin := time.Now()
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	conn, err := w.dial(ctx, w.proxy.Addr())
	if err != nil {
		return time.Since(begin), deadline(ctx, err)
	}
	defer conn.Close() //nolint:errcheck // it was only a probe
	if err := conn.SetDeadline(begin.Add(within)); err != nil {
		return 0, err
	}
	if _, err := conn.Write(sslRequest()); err != nil {
		return time.Since(begin), err
	}
	_, err = conn.Read(make([]byte, 1))
	return time.Since(begin), err
}

// deadline returns the same error for both kinds of timeout.
func deadline(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return os.ErrDeadlineExceeded
	}
	return err
}

package localpg

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"
)

// Direction is one of the two ways through a Proxy.
type Direction int

const (
	// Up is from the client to the server.
	Up Direction = iota
	// Down is from the server to the client.
	Down
	directions
)

// Proxy is a TCP proxy on 127.0.0.1 that simulates a failing network. It keeps its
// address during every fault.
//
// A stalled direction is a network that drops every packet, as TCP sees it: no byte
// arrives, none is lost, the connections stay, and after Heal they continue where they
// were. (A proxy that dropped bytes would corrupt the protocol inside, which no network
// does.) New connections are accepted and stall too.
//
// Two things differ from a real network. The sender's kernel gets its bytes acknowledged,
// so only timeouts above TCP notice a stall. And a server that is down shows as a
// connection that is reset at once, not as a refused one.
type Proxy struct {
	upstream string
	lease    *portLease // nil when the caller chose the address
	addr     string
	gates    [directions]*gate
	open     Listen

	mu       sync.Mutex
	listener net.Listener // nil while connections are refused
	conns    map[*duplex]struct{}
	delay    time.Duration
	rate     int // bytes a second in each direction of each connection; 0: no limit
	trips    *Trips
	closed   bool
	wg       sync.WaitGroup // the accept loop and the connections
}

// Listen opens the listener of a proxy. It may do so in another network namespace.
type Listen func(ctx context.Context, addr string) (net.Listener, error)

// StartProxy starts a proxy in front of upstream, a host:port.
func StartProxy(upstream string) (*Proxy, error) {
	return StartProxyIn(upstream, listenHere)
}

// StartProxyAt starts a proxy that listens at an address of the caller's choice.
func StartProxyAt(listen, upstream string) (*Proxy, error) {
	p := newProxy(upstream, listenHere)
	p.addr = listen
	if err := p.listen(context.Background()); err != nil {
		return nil, fmt.Errorf("proxy of %s: %w", upstream, err)
	}
	return p, nil
}

// StartProxyIn starts a proxy whose clients are in another network, where open listens on
// 127.0.0.1; a nil open means this network.
func StartProxyIn(upstream string, open Listen) (*Proxy, error) {
	if open == nil {
		open = listenHere
	}
	c, err := openCache(account{})
	if err != nil {
		return nil, err
	}
	return c.startProxyIn(context.Background(), upstream, open)
}

func listenHere(ctx context.Context, addr string) (net.Listener, error) {
	return new(net.ListenConfig).Listen(ctx, "tcp", addr)
}

func (c *cache) startProxy(ctx context.Context, upstream string) (*Proxy, error) {
	return c.startProxyIn(ctx, upstream, listenHere)
}

func (c *cache) startProxyIn(ctx context.Context, upstream string, open Listen) (*Proxy, error) {
	var err error
	for range portTries {
		p := newProxy(upstream, open)
		p.lease, err = c.leasePort(ctx)
		if err != nil {
			break
		}
		p.addr = fmt.Sprintf("%s:%d", loopback, p.lease.port)
		err = p.listen(ctx)
		if err == nil {
			return p, nil
		}
		p.lease.release()
	}
	return nil, fmt.Errorf("proxy of %s: %w", upstream, err)
}

func newProxy(upstream string, open Listen) *Proxy {
	return &Proxy{upstream: upstream, open: open, conns: map[*duplex]struct{}{}, gates: [directions]*gate{newGate(), newGate()}}
}

// listen begins to accept connections. It is called with the lock held, or before the
// proxy is shared.
func (p *Proxy) listen(ctx context.Context) error {
	l, err := p.open(ctx, p.Addr())
	if err != nil {
		return err
	}
	p.listener = l
	p.wg.Go(func() { p.accept(l) }) //nolint:contextcheck // a proxy outlives the context of its start
	return nil
}

// Port returns the TCP port on 127.0.0.1 of a proxy whose address the caller did not
// choose.
func (p *Proxy) Port() int { return p.lease.port }

// Addr returns the proxy's host:port.
func (p *Proxy) Addr() string { return p.addr }

// Cut stalls both directions, like a network partition.
func (p *Proxy) Cut() { p.Stall(Up, Down) }

// Stall stalls the given directions. A chunk that the proxy has read already
// stays in it until Heal.
func (p *Proxy) Stall(ds ...Direction) {
	for _, d := range ds {
		p.gates[d].close()
	}
}

// Delay adds a latency in both directions, as distance does: it limits no rate, and a new
// connection takes a round trip to open. Zero removes it.
func (p *Proxy) Delay(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = d
}

// Count adds the round trips of connections that are opened from now on to t.
func (p *Proxy) Count(t *Trips) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trips = t
}

// Narrow limits each direction of each connection to so many bytes a second; zero removes
// the limit.
func (p *Proxy) Narrow(bytesPerSecond int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rate = bytesPerSecond
}

// Orphan resets the server's side of the existing connections and not the clients': they
// are half-open, as after a crash of the server's host. A client that then sends
// something gets a reset, once its bytes pass. It returns their number.
func (p *Proxy) Orphan() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		c.orphan()
	}
	return len(p.conns)
}

// Sever resets the existing connections. Bytes on their way are lost. New connections are
// accepted.
func (p *Proxy) Sever() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		c.reset()
	}
}

// Refuse resets the connections and refuses new ones until Heal, as when a server process
// ends.
func (p *Proxy) Refuse() {
	p.mu.Lock()
	if p.listener != nil {
		_ = p.listener.Close()
		p.listener = nil
	}
	p.mu.Unlock()
	p.Sever()
}

// Heal ends every fault. It fails only when another program took the port while
// connections were refused.
func (p *Proxy) Heal() error {
	p.Delay(0)
	p.Narrow(0)
	for _, g := range p.gates {
		g.open()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listener != nil || p.closed {
		return nil
	}
	if err := p.listen(context.Background()); err != nil {
		return fmt.Errorf("heal the proxy of %s: %w", p.upstream, err)
	}
	return nil
}

// Connections returns how many connections the proxy has now.
func (p *Proxy) Connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.conns)
}

// Close resets the connections, ends the proxy and waits for its goroutines. It
// may be called again.
func (p *Proxy) Close() {
	p.mu.Lock()
	was := p.closed
	p.closed = true
	p.mu.Unlock()
	if was {
		return
	}
	p.Refuse()
	p.wg.Wait()
	p.lease.release()
}

func (p *Proxy) accept(l net.Listener) {
	for {
		client, err := l.Accept()
		if err != nil {
			return // closed by Refuse
		}
		c, ok := newDuplex(client)
		if !ok {
			continue
		}
		p.mu.Lock()
		if p.listener != l {
			p.mu.Unlock()
			c.reset()
			continue
		}
		p.conns[c] = struct{}{}
		p.wg.Go(func() {
			p.relay(c)
			p.mu.Lock()
			delete(p.conns, c)
			p.mu.Unlock()
		})
		p.mu.Unlock()
	}
}

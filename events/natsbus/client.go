package natsbus

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
	"healer/internal/codes"
)

// DialOptions says how to reach NATS.
type DialOptions struct {
	// Cluster is the name of Healer's cluster.
	Cluster string
	// Name is how the connection is called in NATS' own listings.
	Name string
	// URLs are the servers, the preferred one first.
	URLs []string
	// InProcess, when set, is the embedded server (a *Server); URLs is then
	// not used.
	InProcess nats.InProcessConnProvider
	// Fixed keeps the client to URLs: it does not use servers that others advertise.
	Fixed bool
	// Access has the client's credentials, and the CA of the servers.
	Access Access
	// Log gets what happens to the connection. Nil discards it.
	Log *slog.Logger
}

// Client is a connection to the events of a cluster. It implements
// events.Subscriber.
type Client struct {
	cluster string
	nc      *nats.Conn
	js      jetstream.JetStream
	log     *slog.Logger

	// up is called when there is a connection again; it never blocks.
	up func()

	// ctx ends when the client is closed; it ends every subscription.
	ctx    context.Context
	cancel context.CancelFunc
	// mu prevents a goroutine from starting once Close waits for them.
	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
	// refusal is why the last try to connect failed.
	refusal error
	// reconnected is closed, and replaced, when a connection is made.
	reconnected chan struct{}
}

// Dial connects. It does not fail when no server answers: it then tries for ever in
// the background, and Connected reports the result.
func Dial(ctx context.Context, o DialOptions) (*Client, error) { return dial(ctx, o, func() {}) }

func dial(ctx context.Context, o DialOptions, up func(), more ...nats.Option) (*Client, error) {
	if err := events.CheckCluster(o.Cluster); err != nil {
		return nil, codes.New("nats_options").Remedy("rename the cluster").Wrap(err)
	}
	c := &Client{cluster: o.Cluster, log: orDiscard(o.Log).With("component", "events"), up: up, reconnected: make(chan struct{})}
	c.ctx, c.cancel = context.WithCancel(context.WithoutCancel(ctx))
	opts := nats.GetDefaultOptions()
	if o.InProcess == nil { // a URL might turn TLS on
		opts.Servers = o.URLs
	}
	access, err := o.access()
	if err != nil {
		return nil, err
	}
	for _, set := range slices.Concat(c.connOptions(o), access, more) {
		if err := set(&opts); err != nil {
			return nil, codes.New("nats_options").Remedy("correct the nats section of the configuration").Wrap(err)
		}
	}
	nc, err := opts.Connect()
	if err != nil {
		return nil, codes.New("nats_connect").Errorf("cannot connect to NATS %v: %w", o.URLs, err)
	}
	c.nc = nc
	c.js, err = jetstream.New(nc)
	if err != nil {
		nc.Close()
		return nil, fmt.Errorf("JetStream client: %w", err)
	}
	return c, nil
}

// access returns the options that authenticate the client. The agent's own connection to
// its server uses a token that only that server has.
func (o DialOptions) access() ([]nats.Option, error) {
	if own, ok := o.InProcess.(interface{ secret() string }); ok {
		return []nats.Option{nats.Token(own.secret())}, nil
	}
	return o.Access.options()
}

// connOptions are the options of a connection that is made again whenever it is lost.
func (c *Client) connOptions(o DialOptions) []nats.Option {
	opts := []nats.Option{
		nats.Name(o.Name),
		nats.RetryOnFailedConnect(true),
		nats.MaxReconnects(-1),
		nats.ReconnectWait(200 * time.Millisecond),
		nats.ReconnectJitter(100*time.Millisecond, 100*time.Millisecond),
		nats.Timeout(2 * time.Second),
		nats.PingInterval(5 * time.Second),
		nats.MaxPingsOutstanding(2),
		nats.DontRandomize(),
		// A client that is refused now may be accepted once the credentials are fixed.
		nats.IgnoreAuthErrorAbort(),
		// Nothing is buffered while there is no server: the outbox has it, and a
		// buffer would send it out of order.
		nats.ReconnectBufSize(-1),
		nats.ConnectHandler(func(nc *nats.Conn) { c.connected(nc) }),
		nats.ReconnectHandler(func(nc *nats.Conn) { c.connected(nc) }),
		nats.ReconnectErrHandler(func(_ *nats.Conn, err error) {
			c.mu.Lock()
			c.refusal = err
			c.mu.Unlock()
		}),
		nats.DisconnectErrHandler(func(_ *nats.Conn, err error) {
			if c.ctx.Err() == nil {
				c.log.Warn("connection to NATS lost", "error", err)
			}
		}),
		nats.ErrorHandler(func(_ *nats.Conn, s *nats.Subscription, err error) {
			if s != nil {
				c.log.Warn("NATS reports an error", "subject", s.Subject, "error", err)
				return
			}
			c.log.Warn("NATS reports an error", "error", err)
		}),
	}
	if o.Fixed {
		opts = append(opts, nats.IgnoreDiscoveredServers())
	}
	if o.InProcess != nil {
		opts = append(opts, nats.InProcessServer(o.InProcess), nats.CustomInboxPrefix(ownInbox))
	}
	return opts
}

func (c *Client) connected(nc *nats.Conn) {
	c.log.Info("connected to NATS", "url", nc.ConnectedUrlRedacted(), "server", nc.ConnectedServerName())
	c.mu.Lock()
	close(c.reconnected)
	c.reconnected = make(chan struct{})
	c.mu.Unlock()
	c.up()
}

// nextConnection returns a channel that is closed when the next connection is made.
func (c *Client) nextConnection() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reconnected
}

// Connected reports whether a server is connected now.
func (c *Client) Connected() bool { return c.nc.IsConnected() }

// AwaitConnection waits until a server is connected. When ctx ends before that the
// Fault says why the last try failed.
func (c *Client) AwaitConnection(ctx context.Context) error {
	next := c.nextConnection()
	if c.Connected() {
		return nil
	}
	select {
	case <-next:
		return nil
	case <-ctx.Done():
		cause := c.trouble()
		if refused(cause) {
			return codes.New("nats_refused").Errorf("NATS refuses this client: %w", cause)
		}
		return codes.New("nats_unreachable").Transient().
			Errorf("no NATS server answers: %w", cmp.Or(cause, context.Cause(ctx)))
	}
}

// trouble returns why no server is connected, if that is known.
func (c *Client) trouble() error {
	if c.Connected() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.refusal, c.nc.LastError())
}

// start runs the goroutines, unless the client is closed.
func (c *Client) start(run ...func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nats.ErrConnectionClosed
	}
	for _, f := range run {
		c.wg.Go(f)
	}
	return nil
}

// Close ends all subscriptions and the connection, and waits for running handlers.
func (c *Client) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.cancel()
	c.nc.Close()
	c.wg.Wait()
}

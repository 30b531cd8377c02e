package natsbus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"healer/internal/codes"
)

const (
	// defaultMaxStore is four times what Healer's own stream may grow to.
	defaultMaxStore = 4 * streamMaxBytes
	// maxMemory bounds what is kept in memory; Healer keeps nothing there but
	// the state of those who read the stream.
	maxMemory = 64 << 20
	// maxClients bounds the connections: far more than agents and operators need.
	maxClients = 512
	// reportEvery is which of the failed attempts to reach a lost server are logged. Each of four routes
	// is tried once a second.
	reportEvery = 600
)

// ServerOptions describes the NATS server that an agent embeds.
type ServerOptions struct {
	// Node is the name of the node; it becomes the server's name.
	Node string
	// Cluster is the name of Healer's cluster.
	Cluster string
	// Client is the host:port for clients. Port 0 takes a free one.
	Client string
	// Route is the host:port at which the other nodes' servers reach this
	// one. It is not used when Routes is empty.
	Route string
	// ClientAt and RouteAt are the host:port that the server advertises to clients and
	// servers, when these are not Client and Route.
	ClientAt, RouteAt string
	// Routes are the other nodes' Route addresses. None makes a server that
	// stands alone.
	Routes []string
	// Members are the names of all servers of the cluster. One that is silent and not among them
	// loses its vote in JetStream. With none, all keep it.
	Members []string
	// StoreDir is the directory of JetStream's files; it is made if missing.
	StoreDir string
	// Doors configures the authentication.
	Doors Authentication
	// MaxStore bounds what JetStream may keep in StoreDir, in bytes; zero
	// means 1 GiB. By default the server would use three quarters of the disk,
	// which may be PostgreSQL's.
	MaxStore int64
	// Log gets the server's log lines. Nil discards them.
	Log *slog.Logger
}

// Server is a running embedded NATS server with JetStream. After a failed write, as on a full disk, it
// restarts itself as soon as it can write again; clients then reconnect.
type Server struct {
	auth *authenticator
	now  atomic.Pointer[instance]
	// end stops the server, and stopped is closed when it has. It is a pointer so that Server stays comparable.
	end     *context.CancelFunc
	stopped chan struct{}
}

// instance is the server from one start to its stop.
type instance struct {
	ns *server.Server
	// started is closed when the server's Start has returned, broken when JetStream has given up.
	started, broken chan struct{}
}

// StartServer starts the server and waits until it accepts connections; it does
// not wait for its peers. What is wrong with an address or the directory is a
// permanent Fault with its remedy; that ctx ends first is a transient one.
func StartServer(ctx context.Context, o ServerOptions) (*Server, error) {
	s := &Server{auth: newAuthenticator(o.Doors, o.Cluster), stopped: make(chan struct{})}
	first, err := o.startOrSetAside(ctx, s.auth)
	if err != nil {
		return nil, err
	}
	s.now.Store(first)
	ctx, end := context.WithCancel(context.WithoutCancel(ctx))
	s.end = &end
	go s.supervise(ctx, o)
	return s, nil
}

func (o ServerOptions) start(ctx context.Context, auth *authenticator) (*instance, error) {
	opts, err := o.serverOptions(auth)
	if err != nil {
		return nil, err
	}
	if err := o.checkListen(ctx, opts); err != nil {
		return nil, err
	}
	if err := o.checkStore(); err != nil {
		return nil, err
	}
	ns, err := server.NewServer(opts)
	if err != nil {
		return nil, codes.New("nats_options").On(o.Node).Remedy("correct the nats section of the configuration").
			Wrap(err)
	}
	s := &instance{ns: ns, started: make(chan struct{}), broken: make(chan struct{})}
	auth.server.Store(ns)
	auth.readers.Store(new(sync.OnceValues(func() (*server.Account, error) {
		account, err := auth.openReaders(ns, o.Cluster)
		if err != nil {
			orDiscard(o.Log).Error("the NATS server refuses readers until the agent is restarted", "error", err)
		}
		return account, err
	})))
	broke := sync.OnceFunc(func() { close(s.broken) })
	id := ns.ID()
	noticed := func(format string, v []any) { auth.crossing.watch(id, format, v) }
	log := newServerLog(o.Log, noticed, func(format string, v []any) {
		auth.countError(format, v)
		if givesUp(format) { // not its values, which may come from clients
			broke()
		}
	})
	ns.SetLoggerV2(log, false, false, false)
	go func() {
		defer close(s.started)
		ns.Start()
	}()
	for {
		select {
		case msg := <-log.fatal:
			s.stop()
			err := fmt.Errorf("the embedded NATS server does not start: %s", msg)
			if cause, ok := strings.CutPrefix(msg, "Can't start JetStream: "); ok {
				err = fmt.Errorf("%w: %s", errStore, cause)
			}
			return nil, codes.New("nats_start").On(o.Node).
				Remedy("fix what the server reports, then start the agent again").
				Wrap(err)
		case <-ctx.Done():
			s.stop()
			return nil, o.late(ctx)
		default:
		}
		if ns.ReadyForConnections(20 * time.Millisecond) {
			return s, nil
		}
	}
}

// URL is what a client connects to.
func (s *Server) URL() string { return s.now.Load().ns.ClientURL() }

// InProcessConn is a connection to the server without a socket; it makes the
// Server fit for DialOptions.InProcess.
func (s *Server) InProcessConn() (net.Conn, error) { return s.now.Load().ns.InProcessConn() }

// secret is the token of the agent's own connection.
func (s *Server) secret() string { return s.auth.own }

// Refused counts what the server has refused since its start, by reason: login,
// permission, tls or too_large.
func (s *Server) Refused() map[string]uint64 { return s.auth.counts() }

// Shutdown stops the server: it writes out its state and closes all
// connections. When ctx ends first it returns ctx's cause and the server goes
// on stopping.
func (s *Server) Shutdown(ctx context.Context) error {
	(*s.end)()
	select {
	case <-s.stopped:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("gave up waiting for the embedded NATS server to shut down: %w", context.Cause(ctx))
	}
}

// stop stops the server and waits for it. A server that is still starting first
// finishes that, which takes as long as reading its store: NATS' Start and Shutdown
// must not run at the same time.
func (s *instance) stop() {
	<-s.started
	s.ns.Shutdown()
	s.ns.WaitForShutdown()
}

// serverOptions translates o.
func (o ServerOptions) serverOptions(auth *authenticator) (*server.Options, error) {
	if o.Node == "" || o.Cluster == "" || o.StoreDir == "" {
		return nil, codes.New("nats_options").On(o.Node).
			Remedy("set the node's name, the cluster's name and the data directory").
			Errorf("cannot start the embedded NATS server without a node name, a cluster name and a data directory")
	}
	host, port, err := splitAddress(o.Client)
	if err != nil {
		return nil, codes.New("nats_address").On(o.Node).Remedy("correct nats.client of the node").Wrap(err)
	}
	opts := &server.Options{
		ServerName: o.Node, Host: host, Port: port, ClientAdvertise: o.ClientAt,
		MaxConn: maxClients, JetStream: true, StoreDir: o.StoreDir, SyncAlways: true,
		JetStreamMaxStore: cmp.Or(o.MaxStore, defaultMaxStore), JetStreamMaxMemory: maxMemory,
		// The agent owns the signals and the log.
		NoSigs: true, NoLog: true, DisableJetStreamBanner: true, ReconnectErrorReports: reportEvery,
	}
	token, err := auth.configure(opts)
	if err != nil {
		return nil, codes.New("nats_access").On(o.Node).
			Remedy("put the same tokens on all hosts into the files of `nats.token_file` and "+
				"`nats.reader_token_file`, readable only by the agent's user; "+
				"`openssl rand -hex 32` generates a token").
			Errorf("cannot load the NATS access tokens: %w", err)
	}
	if len(o.Routes) == 0 {
		return opts, nil
	}
	host, port, err = splitAddress(o.Route)
	if err != nil {
		return nil, codes.New("nats_address").On(o.Node).Remedy("correct nats.cluster of the node").Wrap(err)
	}
	opts.Cluster.Name, opts.Cluster.Host, opts.Cluster.Port, opts.Cluster.Advertise = o.Cluster, host, port, o.RouteAt
	var login *url.Userinfo
	if token != "" {
		login = url.UserPassword("healer", token)
	}
	for _, r := range o.Routes {
		if _, _, err := splitAddress(r); err != nil {
			return nil, codes.New("nats_address").On(o.Node).
				Remedy("in this host's configuration file, correct that node's nats.cluster address").
				Wrap(err)
		}
		opts.Routes = append(opts.Routes, &url.URL{Scheme: "nats", Host: r, User: login})
	}
	return opts, nil
}

// splitAddress reads host:port; port 0 becomes the server's constant for any free port.
func splitAddress(addr string) (string, int, error) {
	host, p, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, fmt.Errorf("NATS address %q: %w", addr, err)
	}
	port, err := strconv.ParseUint(p, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("NATS address %q: port is not a number below 65536", addr)
	}
	if port == 0 {
		return host, server.RANDOM_PORT, nil
	}
	return host, int(port), nil
}

// checkListen checks beforehand that the server can listen on its addresses. If it
// cannot, the server itself only logs that and never becomes ready.
func (o ServerOptions) checkListen(ctx context.Context, opts *server.Options) error {
	addrs := map[string]int{o.Client: opts.Port}
	if opts.Cluster.Port != 0 {
		addrs[o.Route] = opts.Cluster.Port
	}
	for addr, port := range addrs {
		if port == server.RANDOM_PORT {
			continue
		}
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
		if ctx.Err() != nil && err != nil {
			return o.late(ctx)
		}
		if err != nil {
			return codes.New("nats_address").On(o.Node).
				Remedyf("free %s (is another agent running?) or give the node another address", addr).
				Errorf("NATS cannot listen on %s: %w", addr, err)
		}
		if err := l.Close(); err != nil {
			return codes.New("nats_address").On(o.Node).Remedy("try again").Wrap(err)
		}
	}
	return nil
}

// checkStore makes the directory and writes a file in it.
func (o ServerOptions) checkStore() error {
	err := os.MkdirAll(o.StoreDir, 0o750)
	if err == nil {
		var f *os.File
		f, err = os.CreateTemp(o.StoreDir, ".probe-*")
		if err == nil {
			err = errors.Join(f.Close(), os.Remove(f.Name()))
		}
	}
	if err != nil {
		return codes.New("nats_store").On(o.Node).
			Remedyf("make %s a directory that the agent's user may write", o.StoreDir).
			Errorf("NATS cannot use its directory: %w", err)
	}
	return nil
}

// late says that ctx ended before the server was ready.
func (o ServerOptions) late(ctx context.Context) error {
	return codes.New("nats_start").On(o.Node).Transient().Remedy("start the agent again").
		Errorf("the start of the embedded NATS server was interrupted: %w", context.Cause(ctx))
}

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/bench/figures"
	"healer/internal/lab/localhaproxy"
	"healer/internal/lab/localnet"
	"healer/internal/lab/localpg"
	"healer/internal/setup/haproxy"
	"healer/postgres"
)

// Each node is a host of a network, and so is front, which has HAProxy and the clients. The first node is the
// primary, and the second is the one that lags.
const (
	first, second, third = "n1", "n2", "n3"
	front                = "front"

	serverPort, checkPort, frontPort = 5432, 8008, 5000

	// lagFor is how long the second node gets nothing before the primary is lost.
	lagFor = 500 * time.Millisecond
	// trialLimit bounds a trial with its start.
	trialLimit = 4 * time.Minute
)

func nodes() []string { return []string{first, second, third} }

// system is a cluster of three nodes. Each serves PostgreSQL at serverPort of its host, and /primary at checkPort.
type system interface {
	// start returns when the first node is the primary, the others follow it, and all have the schema.
	start(ctx context.Context) error
	// starve lets the second node receive nothing more of the first.
	starve()
	// lose ends the first node: with SIGKILL, or else by what the network does not do for a silent host.
	lose(ctx context.Context, silent bool) error
	switchover(ctx context.Context) error
	close() error
	logs() string
}

// trial is one system in one scenario.
type trial struct {
	system string
	figures.Scenario
}

// site is the network of a trial, with the programs that were started on it.
type site struct {
	net *localnet.Network
	dir string
	// database is where the clients write.
	database string
	rtt      time.Duration
	// starved drops PostgreSQL's packets between the first two nodes, silent all of the first.
	starved, silent atomic.Bool
	// copying suspends the round trip, with which base backups would take most of a trial.
	copying atomic.Bool

	// programs end with the trial.
	programs []*localnet.Program
}

func (s *site) fate(p localnet.Packet) localnet.Fate {
	between := p.From == first && p.To == second && p.FromPort == serverPort
	switch {
	case s.silent.Load() && (p.From == first || p.To == first), s.starved.Load() && between:
		return localnet.Fate{Lost: 1}
	case p.From == front, p.To == front, s.copying.Load():
		return localnet.Fate{}
	}
	return localnet.Fate{Delay: s.rtt / 2}
}

func (s *site) addr(host string, port int) string {
	return fmt.Sprintf("%s:%d", s.net.Host(host).Addr(), port)
}

// connect opens a session from the front host.
func (s *site) connect(ctx context.Context, host string, port int) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(fmt.Sprintf("host=%s port=%d user=postgres dbname=%s sslmode=disable", s.net.Host(host).Addr(), port, s.database))
	if err != nil {
		return nil, err
	}
	cfg.DialFunc = s.dial
	return pgx.ConnectConfig(ctx, cfg)
}

func (t trial) run(ctx context.Context, o options) (r figures.Failover, err error) {
	ctx, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	dir, remove, err := localpg.TempDir(ctx, "healer-clients", func(string) {})
	if err != nil {
		return r, err
	}
	defer remove()
	s := &site{dir: dir, rtt: t.RTT}
	s.net, err = localnet.New(append(nodes(), front))
	if err != nil {
		return r, err
	}
	defer s.net.Close()
	s.net.Rule(s.fate)
	var sys system = &healerCluster{site: s, opts: o, system: t.system}
	if !figures.IsHealer(t.system) {
		sys = &patroniCluster{site: s, major: o.major, synchronous: figures.Waits(t.system)}
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w\n%s%s", err, sys.logs(), s.tails())
		}
		s.killAll()
		err = errors.Join(err, sys.close())
	}()
	if err := sys.start(ctx); err != nil {
		return r, err
	}
	if err := s.startHAProxy(ctx); err != nil {
		return r, err
	}
	r, err = t.measure(ctx, s, sys)
	r.System, r.Case = t.system, t.Name
	return r, err
}

// startHAProxy starts it with what `healer config haproxy` prints, for either system.
func (s *site) startHAProxy(ctx context.Context) error {
	c := haproxy.Config{Cluster: "bench", Primary: s.addr(front, frontPort), Writable: s.addr(front, frontPort+1), Interval: haproxy.DefaultInterval}
	for _, n := range nodes() {
		c.Servers = append(c.Servers, haproxy.Server{Name: n, Postgres: s.addr(n, serverPort), Agent: s.addr(n, checkPort)})
	}
	h, err := localhaproxy.Start(ctx, s.net.Host(front), s.dir, c.String())
	if err == nil {
		s.programs = append(s.programs, h.Program)
	}
	return err
}

func (t trial) measure(ctx context.Context, s *site, sys system) (figures.Failover, error) {
	// Until HAProxy has checked every server, it may send clients to any.
	if err := postgres.Pause(ctx, 4*haproxy.DefaultInterval); err != nil {
		return figures.Failover{}, err
	}
	load := startLoad(ctx, s)
	defer load.stop()
	if err := load.awaitWrites(ctx, time.Now()); err != nil {
		return figures.Failover{}, err
	}
	// The fault comes at any moment between two checks and probes.
	if err := postgres.Pause(ctx, time.Second+rand.N(time.Second)); err != nil { //nolint:gosec // no secret
		return figures.Failover{}, err
	}
	began := time.Now()
	if err := t.strike(ctx, s, sys); err != nil {
		return figures.Failover{}, err
	}
	if err := load.awaitWrites(ctx, time.Now()); err != nil {
		return figures.Failover{}, err
	}
	load.stop()
	return load.result(ctx, began)
}

func (t trial) strike(ctx context.Context, s *site, sys system) error {
	if t.Planned {
		return sys.switchover(ctx)
	}
	sys.starve()
	if err := postgres.Pause(ctx, lagFor); err != nil {
		return err
	}
	s.silent.Store(t.Silent)
	return sys.lose(ctx, t.Silent)
}

// spawn starts a program on a host.
func (s *site) spawn(host string, as *syscall.Credential, name string, args ...string) (*localnet.Program, error) {
	p, err := s.net.Host(host).Start(filepath.Join(s.dir, host+"-"+name+".log"), as, name, args...)
	if err == nil {
		s.programs = append(s.programs, p)
	}
	return p, err
}

func (s *site) killAll() {
	for _, p := range s.programs {
		p.Kill()
	}
}

// tails are the ends of the programs' logs.
func (s *site) tails() (text string) {
	for _, p := range s.programs {
		out := p.Output()
		text += fmt.Sprintf("%s:\n%s\n", filepath.Base(p.Log), out[max(0, len(out)-1200):])
	}
	return text
}

package chaoslab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"healer/chaos/fault"
	"healer/events/natsbus"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localnet"
	"healer/internal/lab/localpg"
)

// Cluster is the name of the lab's cluster in events and subjects.
const Cluster = "chaos"

// Options describe a lab.
type Options struct {
	// Nodes is how many there are. Majors are the versions of PostgreSQL that the nodes
	// use in turn; none or 0 means the newest that is found. A node always keeps its
	// version.
	Nodes  int
	Majors []int
	// Engine is what replicates them: localpg.Native when empty. With Spock, Majors is
	// ignored.
	Engine string
	// Epoch is as in localpg.ServerOptions.
	Epoch int
	// Standbys are the nodes that have one, with its set-up.
	Standbys map[string]fault.Standby
	// FailoverGrace is the agents' detection.failover_grace.
	FailoverGrace time.Duration
	// OwnRoles gives each subscription a role of its own, so that one link can be locked out.
	OwnRoles bool
	// Tutorial gives Healer and the clients of the primary the roles of docs/start/tutorial.md, which are no superusers.
	Tutorial bool
	// Front prepares for StartHAProxy and Switchover.
	Front bool
	// Program is the healer binary that the agents run.
	Program string
	// Dir is an existing directory for everything but the servers' data.
	Dir string
	// Schema is SQL that every node runs before anything is replicated.
	Schema []string
	// Conf are settings of the servers.
	Conf map[string]string
	// Settings are further lines of the cluster's file.
	Settings string
	// Env are further variables of the agents' environment.
	Env []string
	Log *slog.Logger
}

// Lab is a running cluster.
type Lab struct {
	opts    Options
	cluster *localcluster.Cluster
	mesh    *localpg.Mesh
	net     *localnet.Network // nil: the agents are on this machine's loopback
	noNet   error             // why it could not be made
	disks   *disks
	servers map[string]*server
	sql     map[pair]*wire // the sessions of an agent on a server
	repl    map[pair]*wire // the changes of a node on their way to another
	rules   *rules
	buses   map[string]*natsbus.Client
	client  *http.Client
	front   front
	// operated has what Operate has run and printed.
	operated []byte

	life context.Context
	end  context.CancelFunc
}

// pair is a direction between two nodes.
type pair struct{ from, to string }

// Start starts the servers, the network and the agents. Close ends them.
func Start(ctx context.Context, o Options) (_ *Lab, err error) {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	l := &Lab{
		opts: o, servers: map[string]*server{},
		sql: map[pair]*wire{}, repl: map[pair]*wire{}, rules: newRules(), buses: map[string]*natsbus.Client{},
		client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}},
	}
	l.life, l.end = context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Close())
		}
	}()
	for _, part := range []func(context.Context) error{
		l.makeToken, l.startServers, l.startRoles, l.startTutorial, l.startStandbys,
		l.startNetwork, l.startWires, l.startAgents, l.listen,
	} {
		if err := part(ctx); err != nil {
			return nil, fmt.Errorf("lab: %w", err)
		}
	}
	return l, nil
}

func (l *Lab) startServers(ctx context.Context) error {
	names := localpg.Names(l.opts.Nodes)
	o := localpg.Options{
		Names: names, Majors: l.opts.Majors, Engine: l.opts.Engine, Epoch: l.opts.Epoch, Schema: l.opts.schema(),
		Scram: l.opts.Tutorial, Links: true, Loopback: true, Conf: l.opts.Conf, Log: l.opts.Log,
	}
	l.disks = mountDisks(l.opts.Dir, names)
	if l.disks.why == nil {
		o.Dir = l.disks.dir
	}
	var err error
	l.cluster, err = localcluster.Start(ctx, o, localcluster.Options{
		Name: Cluster, Program: l.opts.Program, Dir: l.opts.Dir, FailoverGrace: l.opts.FailoverGrace, Settings: l.opts.Settings,
		Env: l.opts.agentEnv(), View: l.view, Enter: l.enter,
	})
	if err != nil {
		return err
	}
	l.mesh = l.cluster.Mesh
	for _, s := range l.mesh.Nodes() {
		l.servers[s.Name()] = &server{Server: s, lab: l}
	}
	return nil
}

// startNetwork makes a network for the agents where that is allowed, and lets this process reach
// their API and NATS servers.
func (l *Lab) startNetwork(context.Context) error {
	l.net, l.noNet = localnet.New(l.Names())
	if l.noNet != nil {
		return nil //nolint:nilerr // the lab does without the faults that need it
	}
	l.net.Rule(l.rules.fate)
	for _, outside := range l.cluster.File().Nodes {
		host, inside := l.net.Host(outside.Node), l.inside(outside)
		if err := errors.Join(host.Expose(l.life, outside.API, inside.API), host.Expose(l.life, outside.NATS, inside.NATS)); err != nil {
			return err
		}
	}
	return nil
}

// inside returns the addresses of a node's agent on the agents' network.
func (l *Lab) inside(a localcluster.Address) localcluster.Address {
	if l.net != nil {
		at := func(port int) string { return fmt.Sprintf("%s:%d", l.net.Host(a.Node).Addr(), port) }
		a.Gossip, a.API, a.NATS, a.Route = at(gossipPort), at(apiPort), at(natsPort), at(routePort)
	}
	return a
}

// view returns how an agent reaches a node: each has its own proxy to each server.
func (l *Lab) view(agent string, a localcluster.Address) localcluster.Address {
	a.DSN = l.dsn(healerRole, strconv.Itoa(l.sql[pair{agent, a.Node}].proxy.Port()))
	return l.inside(a)
}

// dsn returns a connection string that lists these ports of the loopback address.
func (l *Lab) dsn(role string, ports ...string) string {
	hosts := slices.Repeat([]string{"127.0.0.1"}, len(ports))
	return fmt.Sprintf("host=%s port=%s dbname=%s %s sslmode=disable",
		strings.Join(hosts, ","), strings.Join(ports, ","), l.mesh.Database(), l.opts.login(role))
}

// enter moves the calling thread to an agent's host.
func (l *Lab) enter(agent string) error {
	if l.net == nil {
		return nil
	}
	return l.net.Host(agent).Enter()
}

// The ports of each agent on its own host.
const (
	gossipPort = 7941
	apiPort    = 8081
	natsPort   = 4222
	routePort  = 6222
)

// startWires puts a proxy between each agent and each server.
func (l *Lab) startWires(context.Context) error {
	for _, a := range l.mesh.Names() {
		for _, s := range l.mesh.Names() {
			dial, listen := dialHere, localpg.Listen(nil)
			if l.net != nil {
				dial, listen = l.net.Host(a).Dial, l.net.Host(a).Listen
			}
			proxy, err := localpg.StartProxyIn(l.mesh.Node(s).Addr(), listen)
			if err != nil {
				return err
			}
			l.sql[pair{a, s}] = newWire("agent "+a+" to server "+s, fault.SQL, proxy, dial)
			if a != s {
				if err := l.redirect(l.mesh.Link(a, s).Addr(), s); err != nil {
					return err
				}
				l.repl[pair{a, s}] = newWire("changes of "+a+" to "+s, fault.Replication, l.mesh.Link(a, s), dialHere)
			}
		}
	}
	return nil
}

// redirect makes the address of a subscription lead to the reader's own server on the
// agents' hosts. The subscription connects to localhost, which is right only on the
// reader's host.
func (l *Lab) redirect(addr, reader string) error {
	if l.net == nil {
		return nil
	}
	for _, n := range l.mesh.Names() {
		if err := l.net.Host(n).Serve(l.life, addr, l.mesh.Node(reader).Addr()); err != nil {
			return err
		}
	}
	return nil
}

func (l *Lab) startAgents(context.Context) error { return l.cluster.StartAgents() }

// Names returns the nodes' names.
func (l *Lab) Names() []string { return l.mesh.Names() }

// Mesh returns the servers.
func (l *Lab) Mesh() *localpg.Mesh { return l.mesh }

// Cluster returns the servers with their agents. Its file has the servers' own addresses, without proxies.
func (l *Lab) Cluster() *localcluster.Cluster { return l.cluster }

// Close ends everything that was started.
func (l *Lab) Close() error {
	l.front.close()
	for _, b := range l.buses {
		b.Close()
	}
	if l.cluster != nil {
		l.cluster.KillAgents()
	}
	var errs []error
	for _, s := range l.servers {
		if s.standby != nil {
			errs = append(errs, s.standby.Close())
		}
	}
	if l.mesh != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		for _, n := range l.mesh.Names() {
			err := l.mesh.Kill(ctx, n)
			errs = append(errs, err)
			if err == nil {
				l.mesh.Node(n).ClearStale() // the file that names its shared memory goes with its disk
			}
		}
		cancel()
	}
	if l.disks != nil {
		errs = append(errs, l.disks.unmount())
	}
	if l.cluster != nil {
		errs = append(errs, l.cluster.Close())
	}
	for _, w := range l.sql {
		w.proxy.Close()
	}
	l.end()
	if l.net != nil {
		l.net.Close()
	}
	return errors.Join(errs...)
}

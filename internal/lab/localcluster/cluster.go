package localcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"healer/internal/lab/localpg"
)

// Options say what a cluster has besides its servers.
type Options struct {
	// Name is the cluster's name in events and subjects; that of the database when empty.
	Name string
	// Program is the healer binary that the agents run.
	Program string
	// Dir gets the configuration, and the data and logs of the agents. When it is empty, they go
	// into a temporary directory, which Close removes.
	Dir string
	// Broker, FailoverGrace and Settings are as in File.
	Broker        string
	FailoverGrace time.Duration
	Settings      string
	// Env are further variables of the agents' environment.
	Env []string
	// View returns the address at which an agent reaches a node, if it is not the one that this
	// process uses: behind a proxy, or on another network. StartAgents calls it.
	View func(agent string, node Address) Address
	// Enter prepares the thread that starts an agent, which inherits its network and timer slack.
	Enter func(agent string) error
}

// Cluster is a mesh of servers with its configuration file, and an agent for each node.
type Cluster struct {
	Mesh *localpg.Mesh

	opts   Options
	file   File
	agents map[string]*Agent
	// undo frees what the cluster owns, in the order in which it was taken.
	undo []func() error
}

// Start starts the servers and writes the file. The agents wait for StartAgents. Close ends everything.
func Start(ctx context.Context, servers localpg.Options, o Options) (*Cluster, error) {
	mesh, err := localpg.StartMesh(ctx, servers)
	if err != nil {
		return nil, err
	}
	c, err := On(ctx, mesh, o)
	if err != nil {
		return nil, errors.Join(err, mesh.Close())
	}
	c.undo = slices.Insert(c.undo, 0, mesh.Close)
	return c, nil
}

// On is Start for servers that run already, and that Close leaves running.
func On(ctx context.Context, mesh *localpg.Mesh, o Options) (*Cluster, error) {
	c := &Cluster{Mesh: mesh, opts: o, agents: map[string]*Agent{}, file: File{
		Cluster: cmp.Or(o.Name, mesh.Database()), Broker: o.Broker, FailoverGrace: o.FailoverGrace, Settings: o.Settings,
	}}
	if err := c.prepare(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) prepare(ctx context.Context) error {
	if err := c.makeDir(ctx); err != nil {
		return err
	}
	for _, s := range c.Mesh.Nodes() {
		if err := c.addNode(ctx, s); err != nil {
			return err
		}
	}
	return c.file.Write(c.Path())
}

func (c *Cluster) makeDir(ctx context.Context) error {
	if c.opts.Dir != "" {
		return os.MkdirAll(c.opts.Dir, 0o750)
	}
	dir, remove, err := localpg.TempDir(ctx, "healer-cluster-", func(string) {})
	if err != nil {
		return err
	}
	c.opts.Dir = dir
	c.onClose(remove)
	return nil
}

// addNode reserves the ports of a server's agent, so that nobody takes them while it is down.
func (c *Cluster) addNode(ctx context.Context, s *localpg.Server) error {
	a := Address{Node: s.Name(), DSN: s.DSN()}
	for _, addr := range []*string{&a.Gossip, &a.API, &a.NATS, &a.Route} {
		leased, release, err := localpg.LeaseAddr(ctx)
		if err != nil {
			return err
		}
		*addr = leased
		c.onClose(release)
	}
	c.file.Nodes = append(c.file.Nodes, a)
	agent := &Agent{Program: c.opts.Program, node: a.Node, file: c.Path(), dir: c.opts.Dir, env: c.opts.Env, enter: c.opts.Enter}
	if c.opts.View != nil {
		agent.file = filepath.Join(c.opts.Dir, a.Node+".yaml")
	}
	c.agents[a.Node] = agent
	return nil
}

func (c *Cluster) onClose(free func()) {
	c.undo = append(c.undo, func() error { free(); return nil })
}

// StartAgents starts every agent. It does not wait for them: see Healthy.
func (c *Cluster) StartAgents() error {
	for _, a := range c.Agents() {
		if c.opts.View != nil {
			if err := c.file.With(func(n Address) Address { return c.opts.View(a.node, n) }).Write(a.file); err != nil {
				return err
			}
		}
		if err := a.Start(); err != nil {
			return err
		}
	}
	return nil
}

// Dir returns the directory of the configuration, and of the agents' data and logs.
func (c *Cluster) Dir() string { return c.opts.Dir }

// File returns the configuration with the addresses that this process uses.
func (c *Cluster) File() File { return c.file }

// Path returns where that file is, for --config.
func (c *Cluster) Path() string { return filepath.Join(c.opts.Dir, "cluster.yaml") }

// Addr returns the addresses of a node. It panics when there is no such node, as Mesh.Node does.
func (c *Cluster) Addr(node string) Address {
	return c.file.Nodes[slices.IndexFunc(c.file.Nodes, func(a Address) bool { return a.Node == node })]
}

// Agent returns a node's agent; nil if there is no such node.
func (c *Cluster) Agent(node string) *Agent { return c.agents[node] }

// Agents lists the agents in the order of the nodes.
func (c *Cluster) Agents() []*Agent {
	all := make([]*Agent, len(c.file.Nodes))
	for i, n := range c.file.Nodes {
		all[i] = c.agents[n.Node]
	}
	return all
}

// KillNode kills a node's server and its agent at the same time, as the loss of their host does.
func (c *Cluster) KillNode(ctx context.Context, node string) error {
	killed := make(chan struct{})
	go func() {
		defer close(killed)
		c.agents[node].Kill()
	}()
	err := c.Mesh.Kill(ctx, node)
	<-killed
	return err
}

// StartNode starts a node's server and its agent, each if it is down.
func (c *Cluster) StartNode(ctx context.Context, node string) error {
	if s := c.Mesh.Node(node); !s.Running() {
		if err := s.Start(ctx); err != nil {
			return err
		}
	}
	if a := c.agents[node]; !a.Running() {
		return a.Start()
	}
	return nil
}

// Tails returns the end of each agent's log, for the message of a failure.
func (c *Cluster) Tails(lines int) string {
	var b strings.Builder
	for _, a := range c.Agents() {
		fmt.Fprintf(&b, "\n--- the end of the log of %s's agent ---\n%s", a.node, a.Tail(lines))
	}
	return b.String()
}

// KillAgents kills the agents that run.
func (c *Cluster) KillAgents() {
	for _, a := range c.agents {
		a.Kill()
	}
}

// Close kills the agents and frees what the cluster owns. It may be called again.
func (c *Cluster) Close() error {
	c.KillAgents()
	var errs []error
	for _, undo := range slices.Backward(c.undo) {
		errs = append(errs, undo())
	}
	c.undo = nil
	return errors.Join(errs...)
}

package clustertest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"healer/api"
	"healer/config"
	"healer/detector/gossip"
	"healer/events"
	"healer/events/eventstest"
	"healer/events/natsbus"
	"healer/internal/agent"
	"healer/internal/agent/tracing"
	"healer/internal/command/reach"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localcluster/agenttest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/setup/broker"
)

const waitLimit = pgtest.Patience

const schema = `CREATE TABLE account (
	id bigint PRIMARY KEY, owner text NOT NULL, amount bigint NOT NULL DEFAULT 0, note text);
CREATE TABLE entry (
	region text, no bigint, body jsonb, PRIMARY KEY (region, no));
-- Counts the row changes that reach a node from others, which a sequence does
-- without being replicated itself.
CREATE SEQUENCE received;
CREATE FUNCTION receive() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('public.received'); RETURN NULL; END $$;
CREATE TRIGGER receive AFTER INSERT OR UPDATE OR DELETE ON account FOR EACH ROW EXECUTE FUNCTION receive();
CREATE TRIGGER receive AFTER INSERT OR UPDATE OR DELETE ON entry FOR EACH ROW EXECUTE FUNCTION receive();
ALTER TABLE account ENABLE REPLICA TRIGGER receive;
ALTER TABLE entry ENABLE REPLICA TRIGGER receive`

// cluster is a mesh of real servers with an agent beside each, in this process.
type cluster struct {
	pgtest.Lab

	cfg *config.Config
	// extended is true if an extension replicates: its origins have the names of slots.
	extended bool
	// cfgs are the cluster files of agents that do not have the common one.
	cfgs map[string]*config.Config
	// versions are the versions that agents report; the others report "test".
	versions map[string]string
	// spans are where agents send their traces.
	spans tracing.Settings

	mu     sync.Mutex
	agents map[string]*running
	dirs   map[string]string
	// listening begins once the configuration is complete.
	listening sync.Once
	// settings are more lines for the file that commands read.
	settings string
}

// running is an agent that runs.
type running struct {
	cancel context.CancelFunc
	done   chan error
	log    *lockedBuffer
	reload chan *config.Config
}

// lockedBuffer collects what several goroutines log.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// newCluster starts a mesh. dsn may replace a node's DSN in the agents' configuration.
func newCluster(t *testing.T, opts localpg.Options, dsn func(*localpg.Server) string) *cluster {
	t.Helper()
	opts.Links = true
	opts.Schema = append([]string{schema}, opts.Schema...)
	lab := pgtest.NewLab(t, opts)
	c := &cluster{Lab: lab, extended: lab.Mesh.Engine() != localpg.Native, agents: map[string]*running{}, dirs: map[string]string{}}
	cfg := config.Defaults()
	cfg.Cluster = "test"
	cfg.Detection.FlapAfter = 1000 // servers that are killed on purpose must not be held down
	nodes := agenttest.Cluster(t, c.Mesh, localcluster.Options{})
	for _, a := range nodes.File().Nodes {
		n := config.Node{Name: a.Node, DSN: a.DSN, Gossip: a.Gossip, API: a.API, NATS: config.NodeNATS{Client: a.NATS, Cluster: a.Route}}
		if dsn != nil {
			n.DSN = dsn(c.Mesh.Node(a.Node))
		}
		cfg.Nodes = append(cfg.Nodes, n)
		c.dirs[n.Name] = t.TempDir()
	}
	cfg.Gossip.Keys = keyFile(t)
	cfg.API.TokenFile = secretFile(t, apiToken)
	c.cfg = &cfg
	t.Cleanup(c.stopAll)
	return c
}

// file writes the cluster file for commands. They reach NATS at broker, or else at the agents.
func (c *cluster) file(broker string) string {
	c.Helper()
	f := localcluster.File{Cluster: c.cfg.Cluster, Broker: broker}
	for _, n := range c.cfg.Nodes {
		f.Nodes = append(f.Nodes, localcluster.Address{Node: n.Name, DSN: n.DSN, Gossip: n.Gossip, API: n.API, NATS: n.NATS.Client, Route: n.NATS.Cluster})
	}
	var byColumn []string
	for _, t := range c.cfg.ByColumn {
		byColumn = append(byColumn, t.String())
	}
	f.Settings = "conflicts: {by_column: [" + strings.Join(byColumn, ", ") + "]}\n" + c.settings
	path := filepath.Join(c.TempDir(), "healer.yaml")
	c.Must(f.Write(path))
	return path
}

// apiToken is the token of the agents' API.
const apiToken = "let-me-steer"

// keyFile is a file with a fresh key.
func keyFile(t *testing.T) string {
	t.Helper()
	return secretFile(t, gossip.NewKey())
}

// secretFile is a file that only its owner may read.
func secretFile(t *testing.T, secret string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte(secret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// start starts the agent of a node. Its data directory is kept when it stops.
func (c *cluster) start(node string) {
	c.Helper()
	c.listening.Do(c.listen)
	ctx, cancel := context.WithCancel(context.Background())
	_, witness := c.cfg.Witness(node)
	a := &running{cancel: cancel, done: make(chan error, 1), log: &lockedBuffer{}, reload: make(chan *config.Config)}
	log := slog.New(slog.NewTextHandler(a.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	c.mu.Lock()
	c.agents[node] = a
	c.mu.Unlock()
	cfg := c.cfg
	if other, ok := c.cfgs[node]; ok {
		cfg = other
	}
	dir := c.dirs[node]
	go func() {
		a.done <- agent.Run(ctx, agent.Options{
			Config: cfg, Node: node, Witness: witness, DataDir: dir, Version: cmp.Or(c.versions[node], "test"), Tracing: c.spans, Log: log,
			Reload: a.reload, Others: reach.Agents,
		})
	}()
}

// listen checks every event of the cluster against the schemas, until the test ends.
func (c *cluster) listen() {
	bus, err := natsbus.Dial(context.Background(), broker.Dial(c.cfg, "test"))
	if err != nil {
		c.Fatal(err)
	}
	c.Cleanup(bus.Close)
	if _, err := bus.Subscribe(context.Background(), events.Filter{Kinds: ">", From: events.FromStart()}, func(e events.Event) {
		eventstest.Check(c.T, e)
	}); err != nil {
		c.Fatal(err)
	}
}

// startAll starts every agent and waits until all recovery slots are in place.
func (c *cluster) startAll() {
	c.Helper()
	for _, n := range c.cfg.Nodes {
		c.start(n.Name)
	}
	c.Eventually("every node keeps a recovery slot for every peer", func() error {
		for _, n := range c.cfg.Nodes {
			s, err := c.status(n.Name)
			if err != nil {
				return err
			}
			if kept, want := s.RecoverySlots(), len(c.cfg.Nodes)*(len(c.cfg.Nodes)-1); kept != want {
				return fmt.Errorf("%s sees %d recovery slots of %d", n.Name, kept, want)
			}
			if s.State != api.Healthy {
				return fmt.Errorf("%s is %s: %v", n.Name, s.State, s.Reasons)
			}
		}
		return nil
	})
	c.decodable()
}

// decodable waits until the recovery slots on nodes with a publication of Healer's have passed its
// creation: older WAL cannot be decoded.
func (c *cluster) decodable() {
	c.Helper()
	for _, n := range c.cfg.Nodes {
		c.Eventually("the recovery slots of "+n.Name+" are beyond its publication", func() error {
			left := pgtest.Value[int64](c.Lab, n.Name, `SELECT count(*) FROM pg_replication_slots s, pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid
				WHERE p.pubname LIKE 'healer%' AND s.slot_name LIKE '%\_recovery\_%' AND age(r.xmin) <= age(s.catalog_xmin)`)
			if left == 0 {
				return nil
			}
			// Before 16, PostgreSQL logs the running transactions only now and then.
			if pgtest.Value[int64](c.Lab, n.Name, `SELECT current_setting('server_version_num')::bigint`) < 160000 {
				c.Exec(n.Name, "CHECKPOINT")
			}
			return fmt.Errorf("%d slots and tables are not", left)
		})
	}
}

// stop stops the agent of a node and reports how it ended.
func (c *cluster) stop(node string) error {
	c.mu.Lock()
	a := c.agents[node]
	delete(c.agents, node)
	c.mu.Unlock()
	if a == nil {
		return nil
	}
	a.cancel()
	err := <-a.done
	if err != nil || c.Failed() {
		c.Logf("log of agent %s:\n%s", node, a.log)
	}
	return err
}

func (c *cluster) stopAll() {
	for name := range c.dirs {
		if err := c.stop(name); err != nil {
			c.Errorf("agent %s: %v", name, err)
		}
	}
}

// api is the API address of a node's or witness's agent.
func (c *cluster) api(name string) string {
	if w, ok := c.cfg.Witness(name); ok {
		return w.API
	}
	n, _ := c.cfg.Node(name)
	return n.API
}

// sees is a node's state in the status of an agent.
func (c *cluster) sees(agent, node string) (api.Node, error) {
	s, err := c.status(agent)
	for _, n := range s.Nodes {
		if n.Name == node {
			return n, err
		}
	}
	return api.Node{}, errors.Join(err, fmt.Errorf("%s shows no %s", agent, node))
}

// said is the log of a running agent.
func (c *cluster) said(agent string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.agents[agent].log.String()
}

// status asks a node's agent over HTTP, as an operator does.
func (c *cluster) status(node string) (api.Status, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return api.FetchStatus(ctx, http.DefaultClient, c.api(node))
}

// newClusterWithProxy is a cluster whose agents reach n1 through a proxy.
func newClusterWithProxy(t *testing.T) (c *cluster, proxy *localpg.Proxy) {
	c = newCluster(t, localpg.Options{}, func(s *localpg.Server) string {
		if s.Name() != "n1" {
			return s.DSN()
		}
		proxy = pgtest.Proxy(t, s.Addr())
		return fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=app", proxy.Port())
	})
	return c, proxy
}

// progress is what node has applied of origin.
func (c *cluster) progress(node, origin string) string {
	if c.extended {
		return c.Text(node, `SELECT remote_lsn::text FROM pg_show_replication_origin_status() WHERE external_id = $1`, c.Mesh.Slot(origin, node))
	}
	return c.Text(node, `SELECT coalesce(s.remote_lsn, '0/0')::text FROM pg_subscription u
		LEFT JOIN pg_replication_origin_status s ON s.external_id = 'pg_' || u.oid WHERE u.subname = $1`,
		localpg.SubscriptionName(node, origin))
}

// disabled are the disabled subscriptions of a node.
func (c *cluster) disabled(node string) []string {
	c.Helper()
	names, err := c.Mesh.Disabled(context.Background(), node)
	if err != nil {
		c.Fatal(err)
	}
	return names
}

// reads reports whether node reads from another.
func (c *cluster) reads(node, from string) bool {
	c.Helper()
	return !slices.Contains(c.disabled(node), localpg.SubscriptionName(node, from))
}

// rows is a hash of all rows of all tables.
func (c *cluster) rows(node string) string {
	return c.Text(node, `SELECT md5(coalesce((SELECT string_agg(a::text, E'\n' ORDER BY id) FROM account a), '')
		|| coalesce((SELECT string_agg(e::text, E'\n' ORDER BY region, no) FROM entry e), ''))`)
}

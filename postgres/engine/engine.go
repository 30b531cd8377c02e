package engine

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// Options configure an Engine.
type Options struct {
	// Dialects lists the engines that the nodes may run, with native replication first. If there are several, each
	// node's catalogs decide.
	Dialects []Dialect
	// Cluster is the cluster's name, for observations.
	Cluster string
	// Servers are the configured nodes by name. The caller closes them, after
	// the engine.
	Servers map[string]*postgres.Server
	// Providers is what Providers returned before the last restart, so that a
	// subscription's provider is known although it is down.
	Providers map[string]string
	// Feeds is what Feeds returned before the last restart, so that a subscription's slot is recognized even while
	// its subscriber is down.
	Feeds map[string]map[string]string
	// Failures is what Failures returned before the last restart, so that a subscription which PostgreSQL has disabled in the
	// meantime is not mistaken for one that an operator disabled.
	Failures map[string]map[uint32]int64
	// Log receives messages for operators; required.
	Log *slog.Logger
}

// Engine reads and changes a mesh on behalf of planner, executor and keeper. It is safe for concurrent use.
type Engine struct {
	dialects []Dialect
	cluster  string
	servers  map[string]*postgres.Server
	names    []string
	log      *slog.Logger

	providers *providers

	mu sync.Mutex
	// feeds maps a provider and a slot name to the subscriber that reads the slot. These are the mesh's own slots.
	feeds map[string]map[string]string
	// subscribed has the publications or replication sets of each subscription that was observed.
	subscribed map[Pair][]string
	// confirmations has, by node and provider, the position that the node has confirmed.
	confirmations map[[2]string]confirmation
	// nodeDialects has the engine of each node; Observe fills it.
	nodeDialects map[string]nodeDialect
	// baselines holds each node's last full observation, on which Glance builds.
	baselines map[string]baseline
	// forks caches each node's timeline history.
	forks map[string]history
	// shared caches whether a returned node has the last transaction that a survivor applied from it; see Recognise.
	shared map[string]topology.Shared
	// pooled has, by node, whether a connection pooler answers, and for which start of
	// the server that was checked.
	pooled map[string]pooled
	// failures holds, by node and subscription, the apply error count from when the subscription was last seen enabled.
	// Once PostgreSQL has disabled it, the entry is -count-1. risen holds higher counts that have been seen only once while
	// it was enabled; see halted.
	failures map[string]map[uint32]int64
	risen    map[failing]int64
}

// New returns an Engine, which has to be closed.
func New(o Options) *Engine {
	e := &Engine{
		dialects: o.Dialects, cluster: o.Cluster, servers: o.Servers, log: o.Log,
		names:         slices.Sorted(maps.Keys(o.Servers)),
		feeds:         make(map[string]map[string]string),
		confirmations: make(map[[2]string]confirmation), nodeDialects: make(map[string]nodeDialect),
		forks: make(map[string]history), shared: make(map[string]topology.Shared), failures: make(map[string]map[uint32]int64), risen: make(map[failing]int64),
		pooled: make(map[string]pooled), subscribed: make(map[Pair][]string), baselines: make(map[string]baseline),
	}
	for provider, slots := range o.Feeds {
		e.feeds[provider] = maps.Clone(slots)
	}
	for node, subs := range o.Failures {
		e.failures[node] = maps.Clone(subs)
	}
	e.providers = newProviders(o.Servers, o.Providers, e.readLinks, o.Log)
	return e
}

// Close stops the background work and waits for it.
func (e *Engine) Close() { e.providers.close() }

// Providers returns the proved provider of each subscription, for New after a restart.
func (e *Engine) Providers() map[string]string { return e.providers.export() }

// AdoptProviders adds another agent's Providers to this one's. An agent without its memory cannot prove the provider of a
// subscription whose apply worker keeps failing.
func (e *Engine) AdoptProviders(proved map[string]string) { e.providers.adopt(recalled(proved)) }

// Nodes returns the configured nodes' names in order.
func (e *Engine) Nodes() []string { return slices.Clone(e.names) }

func (e *Engine) server(node string) (*postgres.Server, error) {
	s, ok := e.servers[node]
	if !ok {
		return nil, codes.New("unknown_node").On(node).Errorf("node %q is not configured", node)
	}
	return s, nil
}

// nodeDialect is the engine that a node runs, with the privileges of the role there.
type nodeDialect struct {
	Dialect
	grants  Grants
	version int
}

// at returns a node's server and its engine.
func (e *Engine) at(ctx context.Context, node string) (*postgres.Server, nodeDialect, error) {
	s, err := e.server(node)
	if err != nil {
		return nil, nodeDialect{}, err
	}
	t, err := e.dialectOf(ctx, s)
	return s, t, err
}

// dialectOf returns a node's engine, and reads it if it is not known.
func (e *Engine) dialectOf(ctx context.Context, s *postgres.Server) (nodeDialect, error) {
	if t, ok := e.knownDialect(s); ok {
		return t, nil
	}
	b, err := readBase(ctx, s)
	if err != nil {
		return nodeDialect{}, err
	}
	return nodeDialect{e.choose(b), b.grants(), b.Version}, nil
}

// knownDialect returns a node's engine as of its last observation.
func (e *Engine) knownDialect(s *postgres.Server) (nodeDialect, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	t, ok := e.nodeDialects[s.Name()]
	return t, ok
}

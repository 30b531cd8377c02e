package step

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs"
	"healer/internal/mesh"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Engine is what Nodes reads the mesh through. *engine.Engine satisfies it.
type Engine interface {
	mesh.Engine
	Observe(ctx context.Context, node string) topology.NodeState
	Conflicts(ctx context.Context, nodes ...string) (string, error)
	ReceivedBy(ctx context.Context, subs map[string]topology.Subscription) (map[string][]topology.TableName, error)
}

// Server opens connections to one node. *postgres.Server satisfies it.
type Server interface {
	Database() string
	Session(ctx context.Context) (*pgconn.PgConn, error)
	JSON(ctx context.Context, into any, sql string, args ...any) error
	MarkFirst(ctx context.Context, prefix, name string) (made bool, err error)
	Replication(ctx context.Context) (*pgconn.PgConn, error)
	// ApplyFailures is how often the apply worker of each subscription has failed.
	ApplyFailures(ctx context.Context) (map[string]int64, error)
}

// Options are the same for all steps of one run of a plan.
type Options struct {
	Servers map[string]Server
	// Repair authorizes the writes that the running plan makes on its own initiative, and saves the rows that they replace.
	Repair *repairs.Repair
	// Lost returns the nodes that are judged lost by now.
	Lost func() []string
	// Conflicts says how conflicts are resolved if the replication engine does not resolve them itself.
	Conflicts conflict.Resolution
	Log       *slog.Logger
}

// Nodes gives the steps of a running plan their shared observation, and access to the servers. It is safe for concurrent use.
type Nodes struct {
	Options
	engine Engine

	mu  sync.Mutex
	obs topology.Observation
}

// NewNodes begins with the observation that the plan was made from.
func NewNodes(e Engine, o Options, obs topology.Observation) *Nodes {
	return &Nodes{Options: o, engine: e, obs: obs}
}

// Observation returns the run's current observation.
func (r *Nodes) Observation() topology.Observation {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.obs
}

// Refresh observes all nodes except the lost ones, and makes that the run's observation.
func (r *Nodes) Refresh(ctx context.Context) (topology.Observation, error) {
	now, err := r.Now(ctx)
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.obs = now.obs
	}
	return now.obs, err
}

// Now returns a copy with a new observation. The run's own observation is not changed.
func (r *Nodes) Now(ctx context.Context) (*Nodes, error) {
	return NewNodes(r.engine, r.Options, r.engine.ObserveAll(ctx, r.Lost()...)), ctx.Err()
}

// Group returns the given nodes from the run's observation, with the links between them. It does not contact any server.
func (r *Nodes) Group(nodes ...string) *mesh.Group {
	return mesh.New(r.engine, r.Servers).Group(r.Observation(), nodes...)
}

// Alive returns those of the nodes that are not judged lost by now.
func (r *Nodes) Alive(nodes []string) []string {
	lost := r.Lost()
	return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return slices.Contains(lost, n) })
}

// FencedOff returns those of the nodes that have returned but not yet rejoined, so that Healer still keeps a subscription to them
// disabled on another of the nodes. Their own changes will arrive later through replication.
func (r *Nodes) FencedOff(nodes []string) (out []string) {
	obs := r.Observation()
	for _, s := range nodes {
		if slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
			_, fenced := n.FenceOf(s)
			return fenced && slices.Contains(nodes, n.Name)
		}) {
			out = append(out, s)
		}
	}
	return out
}

// Subscription returns a node's state in the run's observation, and its subscription to provider.
func (r *Nodes) Subscription(node, provider string) (topology.NodeState, topology.Subscription, error) {
	n, err := r.Observed(node)
	if err != nil {
		return n, topology.Subscription{}, err
	}
	sub, err := SubscriptionTo(n, provider)
	return n, sub, err
}

// Observed returns a node's state in the run's observation.
func (r *Nodes) Observed(node string) (topology.NodeState, error) {
	n, ok := r.Observation().Node(node)
	if !ok || !n.Reachable {
		return n, codes.New("not_observed").On(node).Transient().
			Errorf("the node did not answer Healer's last status query: check that its server is running and reachable")
	}
	return n, nil
}

// Received returns the tables that each of the nodes replicates from provider. This includes tables that are unknown to the
// node's subscription, but that another node receives through the same publications. Such a table is either missing on the
// node, which must be reported, or new, and the subscription cannot be refreshed while the provider is lost.
func (r *Nodes) Received(ctx context.Context, provider string, nodes ...string) (map[string][]topology.TableName, error) {
	subs := map[string]topology.Subscription{}
	for _, node := range nodes {
		_, sub, err := r.Subscription(node, provider)
		if err != nil {
			return nil, err
		}
		subs[node] = sub
	}
	return r.engine.ReceivedBy(ctx, subs)
}

// Resolution returns how conflicting writes to a row are resolved: the way the nodes' apply workers do it or, if they do not
// resolve conflicts, as the configuration file says.
func (r *Nodes) Resolution(ctx context.Context, nodes []string) (conflict.Resolution, error) {
	said, err := r.engine.Conflicts(ctx, r.Alive(nodes)...)
	if err != nil || said == "" {
		return r.Conflicts, err
	}
	return conflict.Resolution(said), nil
}

// Observe reads one node. If it does not answer, the error is transient.
func (r *Nodes) Observe(ctx context.Context, node string) (topology.NodeState, error) {
	n := r.engine.Observe(ctx, node)
	if err := ctx.Err(); err != nil {
		return n, err
	}
	if !n.Reachable {
		return n, codes.New("node_unreachable").On(node).Transient().
			Remedy("check that the server runs and can be reached").
			Errorf("%s", n.Problem)
	}
	return n, nil
}

// SubscriptionTo returns the node's subscription to provider.
func SubscriptionTo(n topology.NodeState, provider string) (topology.Subscription, error) {
	sub, ok := n.From(provider)
	if !ok {
		return sub, codes.New("no_subscription").On(n.Name).
			Remedy("healer status lists the subscriptions that Healer knows").
			Errorf("%s has no subscription to %s", n.Name, provider)
	}
	return sub, nil
}

// Session opens a new connection to a node. The caller closes it.
func (r *Nodes) Session(ctx context.Context, node string) (*pgconn.PgConn, error) {
	server, err := r.Server(node)
	if err != nil {
		return nil, err
	}
	conn, err := server.Session(ctx)
	if err != nil {
		return nil, postgres.Wrap(node, err)
	}
	return conn, nil
}

// Server returns the server of a node.
func (r *Nodes) Server(node string) (Server, error) {
	s, ok := r.Servers[node]
	if !ok {
		return nil, codes.New("node_unknown").Errorf("node %q is not in the configuration file", node)
	}
	return s, nil
}

// Peers opens a session to each observed node, for all tables. On an error it returns those that are open.
func (r *Nodes) Peers(ctx context.Context, nodes []string) ([]bykey.Peer, error) {
	peers := make([]bykey.Peer, len(nodes))
	err := parallel.Each(nodes, func(i int, node string) error {
		n, err := r.Observed(node)
		if err != nil {
			return err
		}
		conn, err := r.Session(ctx, node)
		if err == nil {
			peers[i] = r.Repair.Peer(n, conn)
		}
		return err
	})
	return slices.DeleteFunc(peers, func(p bykey.Peer) bool { return p.Conn == nil }), err
}

// ClosePeers closes the database sessions that Peers has opened.
func ClosePeers(ctx context.Context, peers []bykey.Peer) {
	for _, peer := range peers {
		_ = peer.Conn.Close(context.WithoutCancel(ctx))
	}
}

// Mutual lists both directions of every pair of nodes.
func Mutual(nodes []string) []engine.Pair {
	var pairs []engine.Pair
	for _, a := range nodes {
		for _, b := range nodes {
			if a != b {
				pairs = append(pairs, engine.Pair{From: a, To: b})
			}
		}
	}
	return pairs
}

// Servers returns the servers as steps use them.
func Servers(all map[string]*postgres.Server) map[string]Server {
	out := make(map[string]Server, len(all))
	for name, s := range all {
		out[name] = s
	}
	return out
}

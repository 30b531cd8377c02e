package linkheal

import (
	"context"
	"fmt"
	"log/slog"

	"healer/internal/data/server/wal"
	"healer/internal/data/unique/duplicate"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Finder finds out what has stopped a link, for flow.Options. It changes nothing.
type Finder struct {
	resolver *Resolver
	servers  map[string]*postgres.Server
	log      *slog.Logger
}

// NewFinder returns a Finder, without querying any server.
func NewFinder(e *engine.Engine, servers map[string]*postgres.Server, log *slog.Logger) Finder {
	return Finder{NewResolver(e, step.NewNodes(e, step.Options{Servers: step.Servers(servers)}, topology.Observation{})), servers, log}
}

// Duplicate looks for an existing row that blocks the link's next changes.
func (r Finder) Duplicate(ctx context.Context, obs topology.Observation, f topology.Flow) (topology.Cause, bool) {
	n, _ := obs.Node(f.Subscriber)
	sub, _ := n.From(f.Provider)
	d, err := r.resolver.duplicate(ctx, obs, n.Name, sub)
	if err != nil {
		r.log.Debug("cannot look for a duplicate", "node", n.Name, "subscription", sub.Name, "error", err)
	}
	if d == nil {
		return topology.Cause{}, false
	}
	return topology.Cause{
		Kind: topology.CauseDuplicateKey, Table: d.Table.String(), Key: d.Value, Constraint: d.Index, LSN: d.LSN,
		Detail: fmt.Sprintf("%s already has a row in table %s with %s", n.Name, d.Table, d.Value), Remedy: "healer link heal --dry-run",
	}, true
}

// Outdated looks for a change that was written under a table definition which no longer exists. Healer can fix that only with
// PostgreSQL's built-in replication.
func (r Finder) Outdated(ctx context.Context, obs topology.Observation, f topology.Flow) (topology.Cause, bool) {
	n, _ := obs.Node(f.Subscriber)
	if n.Engine != "" {
		return topology.Cause{}, false
	}
	sub, _ := n.From(f.Provider)
	c, err := r.resolver.outdated(ctx, obs, n.Name, sub)
	if err != nil {
		r.log.Debug("cannot look for changes that were written for an older table definition", "node", n.Name, "subscription", sub.Name, "error", err)
	}
	return c, err == nil && c.Kind != ""
}

// duplicate reads from the provider's WAL what the subscription has to apply next, and returns the first row that collides
// with a row on the node; nil if there is none.
func (r *Resolver) duplicate(ctx context.Context, obs topology.Observation, node string, sub topology.Subscription) (*duplicate.Duplicate, error) {
	if n, _ := obs.Node(node); n.Engine != "" {
		return nil, nil //nolint:nilnil // an extension resolves most duplicates itself, so one in the WAL explains nothing
	}
	from, err := r.engine.Progress(ctx, node, sub.Origin, false)
	if err != nil {
		return nil, err
	}
	tables, err := r.engine.Tables(ctx, node, sub)
	if err != nil {
		return nil, err
	}
	conn, err := r.nodes.Session(ctx, node)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	provider, _ := obs.Node(sub.Provider)
	stream, err := r.NextUntil(ctx, node, sub, from, provider.Flushed)
	if err != nil {
		return nil, postgres.Wrap(sub.Provider, err)
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }()
	d, err := duplicate.Find(ctx, node, conn, tables, stream)
	if err != nil || d == nil {
		return nil, postgres.Wrap(node, err)
	}
	// If the worker has advanced meanwhile, the row that was found may be the incoming one itself.
	if now, err := r.engine.Progress(ctx, node, sub.Origin, false); err != nil || now != from {
		return nil, err
	}
	return d, nil
}

// Next streams what the node's subscription will receive after from.
func (r *Resolver) Next(ctx context.Context, node string, sub topology.Subscription, from topology.LSN) (*wal.Stream, error) {
	until, err := r.engine.Flush(ctx, sub.Provider)
	if err != nil {
		return nil, err
	}
	return r.NextUntil(ctx, node, sub, from, until)
}

// NextUntil is Next up to an LSN that the provider has flushed.
func (r *Resolver) NextUntil(ctx context.Context, node string, sub topology.Subscription, from, until topology.LSN) (*wal.Stream, error) {
	format, err := r.engine.Format(ctx, sub.Provider, node, sub.Provider)
	if err != nil {
		return nil, err
	}
	server, err := r.nodes.Server(sub.Provider)
	if err != nil {
		return nil, err
	}
	conn, err := server.Replication(ctx)
	if err != nil {
		return nil, err
	}
	stream, err := wal.OpenNext(ctx, conn, from, wal.StreamOptions{
		Node: sub.Provider, Slot: sub.Slot, Publications: sub.Publications, Until: until, Format: format,
	})
	if err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
	}
	return stream, err
}

// Blocked returns those of the links that have no apply worker and whose next changes contain a duplicate. Links that cannot
// be checked are left out.
func (r *Resolver) Blocked(ctx context.Context, pairs []engine.Pair) []Stopped {
	return r.pick(ctx, pairs, func(obs topology.Observation, node string, sub topology.Subscription) bool {
		return workerless(sub) && r.atDuplicate(ctx, obs, node, sub)
	})
}

// workerless reports whether a subscription should be running but has no apply worker.
func workerless(sub topology.Subscription) bool {
	return sub.Worker == topology.WorkerNone && (sub.Enabled || sub.Halted)
}

func (r *Resolver) atDuplicate(ctx context.Context, obs topology.Observation, node string, sub topology.Subscription) bool {
	d, _ := r.duplicate(ctx, obs, node, sub)
	return d != nil
}

// Begun returns those of the links that some run has taken over because of a duplicate. That run may have been killed since.
func (r *Resolver) Begun(ctx context.Context, pairs []engine.Pair) []Stopped {
	return r.pick(ctx, pairs, func(_ topology.Observation, _ string, sub topology.Subscription) bool {
		return sub.TakenOver() && sub.Takeover.Cause == topology.CauseDuplicateKey
	})
}

func (r *Resolver) pick(ctx context.Context, pairs []engine.Pair, wanted func(topology.Observation, string, topology.Subscription) bool) (out []Stopped) {
	now, err := r.nodes.Now(ctx)
	if err != nil {
		return nil
	}
	obs := now.Observation()
	for _, p := range pairs {
		n, _ := obs.Node(p.To)
		if sub, reads := n.From(p.From); reads && wanted(obs, n.Name, sub) {
			out = append(out, Stopped{p, sub.Name})
		}
	}
	return out
}

package steps

import (
	"context"
	"fmt"
	"log/slog"

	"healer/internal/data/duplicate"
	"healer/postgres"
	"healer/topology"
)

// Blocker returns a flow.Options.Blocker, which names the duplicate that a link has stopped at. It changes nothing.
func Blocker(e Engine, servers map[string]*postgres.Server, log *slog.Logger) func(context.Context, topology.Observation, topology.Flow) (topology.Cause, bool) {
	r := New(Options{Engine: e, Servers: map[string]Server{}, Wrap: postgres.Wrap, Log: log})
	for name, s := range servers {
		r.Servers[name] = s
	}
	return func(ctx context.Context, obs topology.Observation, f topology.Flow) (topology.Cause, bool) {
		n, _ := obs.Node(f.Subscriber)
		if n.Engine != "" { // an extension settles most duplicates itself, so one in the log explains nothing
			return topology.Cause{}, false
		}
		sub, _ := n.From(f.Provider)
		d, err := r.duplicate(ctx, obs, n.Name, sub)
		if err != nil {
			r.Log.Debug("cannot look for a duplicate", "node", n.Name, "subscription", sub.Name, "error", err)
		}
		if d == nil {
			return topology.Cause{}, false
		}
		return topology.Cause{
			Kind: topology.CauseDuplicateKey, Table: d.Table.String(), Key: d.Value, Constraint: d.Index, LSN: d.LSN,
			Detail: fmt.Sprintf("%s already has a row of %s with %s", n.Name, d.Table, d.Value), Remedy: "healer link heal --dry-run",
		}, true
	}
}

// duplicate reads from the provider's log what the subscription has to apply next, and returns the first
// row that collides with one of the node; nil if there is none.
func (r *Run) duplicate(ctx context.Context, obs topology.Observation, node string, sub topology.Subscription) (*duplicate.Duplicate, error) {
	from, err := r.Engine.Progress(ctx, node, sub.Origin, false)
	if err != nil {
		return nil, err
	}
	tables, err := r.Engine.Tables(ctx, node, sub)
	if err != nil {
		return nil, err
	}
	conn, err := r.session(ctx, node)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	provider, _ := obs.Node(sub.Provider)
	stream, err := r.nextUntil(ctx, node, sub, from, provider.Flushed)
	if err != nil {
		return nil, r.Wrap(sub.Provider, err)
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }()
	d, err := duplicate.Find(ctx, node, conn, tables, stream)
	if err != nil || d == nil {
		return nil, r.Wrap(node, err)
	}
	// If the worker has got on meanwhile, the row in the way may be the incoming one itself.
	if now, err := r.Engine.Progress(ctx, node, sub.Origin, false); err != nil || now != from {
		return nil, err
	}
	return d, nil
}

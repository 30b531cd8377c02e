package links

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"healer/internal/data/rowsync"
	"healer/internal/tables"
	"healer/postgres/engine"
	"healer/topology"
)

// Refresh has subscriptions receive the tables that they miss, and makes the rows of these equal. If it is interrupted, or
// rows still differ, the tables stay Unreceived, and it can be run again.
type Refresh struct {
	Engine *engine.Engine
	Seen   topology.Observation
	// Pairs are all links, Missed those to refresh.
	Pairs  []engine.Pair
	Missed []Unreceived
}

// Run does so. Without o.Repair it only compares.
func (r Refresh) Run(ctx context.Context, nodes []rowsync.Node, o rowsync.Options) (rowsync.Report, error) {
	specs, err := r.tables(ctx)
	if err != nil {
		return rowsync.Report{}, err
	}
	if !o.Repair {
		return rowsync.Scan(ctx, nodes, specs, o)
	}
	// A link that is stopped would keep the rows from being compared afterwards.
	if err := o.Barrier(ctx); err != nil {
		return rowsync.Report{}, err
	}
	for _, u := range r.Missed {
		if err := r.Engine.Refresh(ctx, u.To, u.From); err != nil {
			return rowsync.Report{}, fmt.Errorf("refresh subscription %s, which needs every table that %s publishes: %w", u.Subscription, u.From, err)
		}
	}
	report, err := rowsync.Scan(ctx, nodes, specs, o)
	if err != nil || report.Result != rowsync.Equal {
		return report, err
	}
	for _, p := range r.Pairs {
		err = errors.Join(err, r.Engine.Refreshed(ctx, p.To, p.From))
	}
	return report, err
}

// tables are the missed ones, as they will be replicated.
func (r Refresh) tables(ctx context.Context) ([]rowsync.Spec, error) {
	missed := map[topology.TableName]bool{}
	for _, u := range r.Missed {
		if f := u.Finding(); u.Extension != "" {
			return nil, engine.Unsupported(u.Extension, "be mended by a refresh: "+f.Detail, f.Remedy)
		}
		for _, t := range u.Tables {
			missed[t] = true
		}
	}
	copying, err := tables.Copying(ctx, r.Engine, r.Pairs)
	if err != nil {
		return nil, err
	}
	all, err := tables.Of(ctx, r, r.Pairs)
	for i := range all {
		all[i].Problem = copying[all[i].Name]
	}
	return slices.DeleteFunc(all, func(s rowsync.Spec) bool { return !missed[s.Name] }), err
}

// Replicas implements tables.Engine for the time after the refresh.
func (r Refresh) Replicas(ctx context.Context, node, provider string) ([]engine.Replica, error) {
	n, _ := r.Seen.Node(node)
	sub, _ := n.From(provider)
	return r.Engine.Published(ctx, provider, sub.Publications)
}

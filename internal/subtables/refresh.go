package subtables

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/rowsync"
	"healer/internal/mesh"
	"healer/postgres/engine"
	"healer/topology"
)

// Refresh has subscriptions receive the tables that they miss, and makes the rows of these equal. If it is interrupted, or
// rows still differ, the tables stay Unreceived, and it can be run again.
type Refresh struct {
	Engine *engine.Engine
	Group  *mesh.Group
	// Missed are the links to refresh.
	Missed []Unreceived
}

// Run does so. Without mode.Repair it only compares.
func (r Refresh) Run(ctx context.Context, mode rowsync.Mode) (rowsync.Report, error) {
	specs, err := r.tables(ctx)
	if err != nil {
		return rowsync.Report{}, err
	}
	refreshed := make([]engine.Pair, len(r.Missed))
	for i, u := range r.Missed {
		refreshed[i] = u.Pair
	}
	if err := refuseWithheld(ctx, r.Group, refreshed); err != nil {
		return rowsync.Report{}, err
	}
	if mode.Repair {
		if err := r.subscribe(ctx, mode.Barrier); err != nil {
			return rowsync.Report{}, err
		}
	}
	res, err := rowsync.Run(ctx, r.Group, rowsync.Tables(specs...), mode)
	if err != nil || !mode.Repair || res.Report.Result != rowsync.Equal {
		return res.Report, err
	}
	for _, link := range r.Group.Links {
		err = errors.Join(err, r.Engine.Refreshed(ctx, link.To, link.From))
	}
	return res.Report, err
}

// subscribe refreshes the subscriptions, unless a link is stopped: that would keep the rows from being compared
// afterwards.
func (r Refresh) subscribe(ctx context.Context, barrier mesh.Barrier) error {
	if err := barrier(ctx); err != nil {
		return err
	}
	var subscribers []string
	for _, u := range r.Missed {
		if !slices.Contains(subscribers, u.To) {
			subscribers = append(subscribers, u.To)
		}
	}
	if err := parallel.Each(subscribers, func(_ int, node string) error { return r.refreshOn(ctx, node) }); err != nil {
		return err
	}
	colliding := slices.DeleteFunc(slices.Clone(r.Missed), func(u Unreceived) bool { return !u.Colliding })
	return parallel.Each(colliding, func(_ int, u Unreceived) error { return u.skipCopies(ctx, r.Group) })
}

// refreshOn takes a node's subscriptions in turn, because each locks all its tables.
func (r Refresh) refreshOn(ctx context.Context, node string) error {
	for _, u := range r.Missed {
		if u.To != node {
			continue
		}
		if err := r.Engine.Refresh(ctx, u.To, u.From); err != nil {
			return fmt.Errorf("refresh subscription %s, which needs every table that %s publishes: %w", u.Subscription, u.From, err)
		}
	}
	return nil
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
	all, err := r.Group.TablesBy(ctx, r.refreshed)
	return slices.DeleteFunc(rowsync.Specs(all), func(s rowsync.Spec) bool { return !missed[s.Name] }), err
}

// refreshed is Engine.Subscribed for the time after the refresh.
func (r Refresh) refreshed(ctx context.Context, node, provider string) (ready []engine.Replica, copying []topology.TableName, err error) {
	if copying, err = r.Engine.Unready(ctx, node, provider); err != nil {
		return nil, nil, err
	}
	for _, u := range r.Missed {
		if u.Colliding && u.From == provider && u.To == node {
			copying = slices.DeleteFunc(copying, func(t topology.TableName) bool { return slices.Contains(u.Tables, t) })
		}
	}
	n, _ := r.Group.Seen.Node(node)
	sub, _ := n.From(provider)
	ready, err = r.Engine.Published(ctx, provider, sub.Publications)
	return ready, copying, err
}

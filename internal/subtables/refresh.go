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

// Refresh adds missing tables to subscriptions, and then makes the rows of those tables equal on the nodes. If it is interrupted,
// or rows still differ, the tables are still reported as Unreceived, and it can be run again.
type Refresh struct {
	Engine *engine.Engine
	Group  *mesh.Group
	// Missed are the links to refresh.
	Missed []Unreceived
}

// Run refreshes the subscriptions and repairs the rows. Without mode.Repair it only compares the rows.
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

// subscribe refreshes the subscriptions. It first waits for the barrier, so that it changes nothing while a link is stopped: the
// rows could not be compared afterwards.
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

// refreshOn refreshes a node's subscriptions one at a time, because each refresh locks all tables of its subscription.
func (r Refresh) refreshOn(ctx context.Context, node string) error {
	for _, u := range r.Missed {
		if u.To != node {
			continue
		}
		if err := r.Engine.Refresh(ctx, u.To, u.From); err != nil {
			return fmt.Errorf("cannot refresh subscription %s (every table that %s publishes must exist on the subscriber): %w", u.Subscription, u.From, err)
		}
	}
	return nil
}

// tables returns the tables that the subscriptions are missing, described as they will be replicated after the refresh.
func (r Refresh) tables(ctx context.Context) ([]rowsync.Spec, error) {
	missed := map[topology.TableName]bool{}
	for _, u := range r.Missed {
		if f := u.Finding(); u.Extension != "" {
			return nil, engine.Unsupported(u.Extension, "fix this with a subscription refresh: "+f.Detail, f.Remedy)
		}
		for _, t := range u.Tables {
			missed[t] = true
		}
	}
	all, err := r.Group.TablesBy(ctx, r.refreshed)
	return slices.DeleteFunc(rowsync.Specs(all), func(s rowsync.Spec) bool { return !missed[s.Name] }), err
}

// refreshed predicts what Engine.Subscribed will return after the refresh.
func (r Refresh) refreshed(ctx context.Context, node, provider string) (ready []engine.Replica, copying []topology.TableName, err error) {
	copying, err = r.Engine.Unready(ctx, node, provider)
	if err != nil {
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

package rejoin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/executor"
	"healer/internal/data/conflict"
	"healer/internal/data/rowsync"
	"healer/internal/data/unblock"
	"healer/internal/parallel"
	"healer/internal/tables"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

const (
	// providerLimit is how long a comparison waits until it is known which node each subscription reads from.
	// PostgreSQL starts a worker that fails again after wal_retrieve_retry_interval, by default five seconds.
	providerLimit = 20 * time.Second
	// providerPoll is how often that is looked at.
	providerPoll = time.Second
)

// checkCompare: no node has a mark for a pending comparison.
func (r *Run) checkCompare(ctx context.Context, p planner.Plan, _ planner.Step) (bool, string, error) {
	for _, name := range p.Survivors {
		n, err := r.Observe(ctx, name)
		if err != nil || len(n.OwedTo(p.Node)) > 0 {
			return false, "", err
		}
	}
	return true, "no comparison with " + p.Node + " is pending", nil
}

// applyCompare compares the rows that the marks ask for on the nodes that take part. When they are equal
// it removes the marks for any of them. If it is killed, the marks remain and it is repeated.
func (r *Run) applyCompare(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	nodes := append([]string{p.Node}, p.Survivors...)
	obs, err := r.lookForProviders(ctx, p, nodes)
	if err != nil {
		return executor.Result{}, err
	}
	peers, pairs, err := r.Compared(nodes, obs)
	if err != nil {
		return executor.Result{}, err
	}
	replicated, err := tables.Of(ctx, r.engine, pairs)
	if err != nil {
		return executor.Result{}, err
	}
	named, all := pending(nodes, obs, replicated)
	specs, barrier := named, r.waiter.Barrier(r.waitOptions(p), pairs)
	if marked := backlogs(nodes, obs); !all && len(marked) > 0 {
		if specs, all, err = r.withBacklogs(ctx, slices.Clone(named), replicated, marked, barrier); err != nil {
			return executor.Result{}, err
		}
	}
	resolution, err := r.Resolution(ctx, p.Survivors)
	if err != nil {
		return executor.Result{}, err
	}
	var report rowsync.Report
	for again := true; again; {
		report, err = rowsync.Scan(ctx, peers, specs, rowsync.Options{
			Cluster: p.Cluster, Repair: true, Purposeful: true, Contested: resolution == conflict.Stop, Strict: true,
			Barrier: barrier,
			Guard:   func(ctx context.Context) error { return r.checkCompared(ctx, nodes) },
		})
		if err != nil {
			return executor.Result{}, postgres.Wrap(p.Node, err)
		}
		if again, err = r.waiter.ForgetRemoved(); err != nil {
			return executor.Result{}, err
		}
		if again && !all {
			return r.applyCompare(ctx, p, s) // they were marked before: see waitOptions
		}
	}
	res := executor.Result{
		Evidence: fmt.Sprintf("%s: %d rows compared on %s, %d differed, %d repaired",
			compared(specs, all), report.Rows, strings.Join(nodes, ", "), report.Differing, report.Repaired),
		Figures: map[string]int64{executor.FigureCompared: report.Rows, executor.FigureRepaired: report.Repaired},
	}
	if !caughtUp(report, named) {
		return res, unequalRows(p, report)
	}
	for _, n := range obs.Nodes {
		for _, o := range n.Owed {
			if !slices.Contains(nodes, o.Node) || !n.Reachable {
				continue
			}
			if err := r.engine.ForgetMark(ctx, n.Name, o.Node, o.Mark); err != nil {
				return res, err
			}
		}
	}
	return res, nil
}

// compared says what a comparison was of.
func compared(specs []rowsync.Spec, all bool) string {
	if all {
		return "all tables"
	}
	names := make([]string, len(specs))
	for i, s := range specs {
		if names[i] = s.Name.String(); s.Keys != nil {
			names[i] = "rows of " + names[i]
		}
	}
	return cmp.Or(strings.Join(names, ", "), "no row was written by two nodes")
}

// lookForProviders observes the nodes, until it is known which of them each reads from. A worker that fails at
// once never shows it, so rows in its way are removed meanwhile. If it stays unknown, Compared says so.
func (r *Run) lookForProviders(ctx context.Context, p planner.Plan, nodes []string) (obs topology.Observation, err error) {
	obs, err = r.waiter.Refresh(ctx)
	if err != nil || step.UnknownAmong(nodes, obs) == nil {
		return obs, err
	}
	waiting, cancel := context.WithTimeout(ctx, providerLimit)
	defer cancel()
	w := r.waiter.Begin(r.waitOptions(p))
	_ = unblock.Meanwhile(waiting, func(ctx context.Context) error {
		for step.UnknownAmong(nodes, obs) != nil && postgres.Pause(ctx, providerPoll) == nil {
			if now, err := r.waiter.Refresh(ctx); err == nil {
				obs = now
			}
		}
		return nil
	}, func(ctx context.Context) { w.Look(ctx, nil) })
	return obs, ctx.Err()
}

// checkCompared fails if the rows of the nodes cannot be compared any more.
func (r *Run) checkCompared(ctx context.Context, nodes []string) error {
	now := make([]topology.NodeState, len(nodes))
	if err := parallel.Each(nodes, func(i int, name string) (err error) {
		now[i], err = r.Observe(ctx, name)
		return err
	}); err != nil {
		return err
	}
	if why := topology.WhyAhead(now); why != "" {
		return topology.Faultf(topology.Conflict, string(planner.ComparisonWaits), "%s", why)
	}
	return nil
}

// unequalRows is the error if a comparison with a returned node could not make all rows equal: the
// marks stay.
func unequalRows(p planner.Plan, report rowsync.Report) error {
	if report.Undecided > 0 {
		return report.UndecidedRows("")
	}
	bad, class := step.Differing(report)
	return &topology.Fault{
		Class: class, Code: "rows_differ", Node: p.Node,
		Hint: "healer verify --repair --dry-run shows them; make them equal on all nodes, then it goes on",
		Err:  fmt.Errorf("the rows of %s and %s could not all be made equal: %s", p.Node, strings.Join(p.Survivors, ", "), bad),
	}
}

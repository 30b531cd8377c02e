package rejoin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/unique/unblock"
	"healer/internal/mesh"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// providerLimit is how long a comparison waits until it is known which node each subscription reads from.
// PostgreSQL starts a worker that fails again after wal_retrieve_retry_interval, by default five seconds.
const providerLimit = 20 * time.Second

// checkCompare reports the step as done if no survivor has a mark (a record on its server) of a pending comparison with the node.
func (r *Run) checkCompare(ctx context.Context, p planner.Plan, _ planner.Step) (bool, string, error) {
	for _, name := range p.Survivors {
		n, err := r.Observe(ctx, name)
		if err != nil || len(n.OwedTo(p.Node)) > 0 {
			return false, "", err
		}
	}
	return true, "no comparison with " + p.Node + " is pending", nil
}

// applyCompare compares and repairs the rows that the marks name, on all participating nodes, and then removes the marks for
// all those nodes. Rows that cannot be repaired get marks of their own. If the run is killed, the comparison is repeated.
func (r *Run) applyCompare(ctx context.Context, p planner.Plan, _ planner.Step) (executor.Result, error) {
	nodes := append([]string{p.Node}, p.Survivors...)
	var c comparison
	var found rowsync.Outcome
	var restored bool
	for again := true; again; {
		var err error
		if !c.all { // rows that were removed meanwhile have marks of their own: see waitOptions
			c, err = r.comparison(ctx, p, nodes)
			if err != nil {
				return executor.Result{}, err
			}
		}
		found, restored, err = r.compareAfterTerms(ctx, c)
		if err != nil {
			return executor.Result{}, postgres.Wrap(p.Node, err)
		}
		again, err = r.waiter.ForgetRemoved()
		if err != nil {
			return executor.Result{}, err
		}
	}
	res := executor.Result{
		Evidence: fmt.Sprintf("%s: %d rows compared on %s, %d differed, %d repaired",
			compared(c.specs, c.all), found.Rows, strings.Join(nodes, ", "), found.Report.Differing, found.Repaired),
		Figures: map[string]int64{executor.FigureCompared: found.Rows, executor.FigureRepaired: found.Repaired},
	}
	if err := step.StillCopying(found); err != nil { // that may take hours, and other plans must get their turn
		return res, codes.New(string(planner.ComparisonWaits)).Conflict().Wrap(err)
	}
	var unequal error
	if !comparisonDone(found.Report, c.named) {
		unequal = unequalRows(p, found.Report)
		if !restored || topology.ClassOf(unequal) == topology.Transient {
			return res, unequal
		}
	}
	if err := r.replaceMarks(ctx, p, c, unrepaired(found.Report, c)); err != nil {
		return res, err
	}
	return res, cmp.Or(r.forgetTails(ctx, nodes, c.group.Seen), unequal)
}

// comparison describes the comparison that the marks in one observation require.
type comparison struct {
	group *mesh.Group
	mode  rowsync.Mode
	// specs are the rows to compare, and named those of them that the marks name explicitly. all is set if
	// specs covers all tables.
	specs, named []rowsync.Spec
	all          bool
}

func (r *Run) comparison(ctx context.Context, p planner.Plan, nodes []string) (c comparison, err error) {
	if err := r.awaitProviders(ctx, p, nodes); err != nil {
		return c, err
	}
	c.group, err = r.Comparable(nodes)
	if err != nil {
		return c, err
	}
	for _, n := range c.group.Nodes {
		for _, f := range n.Fences {
			if slices.Contains(nodes, f.Origin) { // since the plan was made. Its rejoin has to decide first what it has not sent
				return c, codes.New(string(planner.ComparisonWaits)).Conflict().
					Errorf("rows cannot be compared until failed node %[2]s has rejoined, "+
						"because %[1]s does not replicate from it until then", n.Name, f.Origin)
			}
		}
	}
	if err := mesh.Undelivered(c.group.Seen, step.Mutual(nodes)); err != nil {
		return c, err
	}
	tables, err := c.group.Tables(ctx)
	if err != nil {
		return c, err
	}
	resolution, err := r.Resolution(ctx, p.Survivors)
	if err != nil {
		return c, err
	}
	c.mode = rowsync.Mode{Permit: r.Repair, Options: rowsync.Options{
		Cluster: p.Cluster, Repair: true, Purposeful: true, Winner: rowsync.ByEvidence{Contested: resolution == conflict.Stop, Strict: true},
		Barrier: r.waiter.Barrier(r.waitOptions(p), c.group.Links),
		Guard:   func(ctx context.Context) error { return r.checkCompared(ctx, nodes) },
	}}
	if onlyDelayed(nodes, c.group.Seen) {
		c.mode.Barrier = waitOnlyBarrier(c.group)
	}
	replicated := rowsync.Specs(tables)
	c.named, c.all = pending(nodes, c.group.Seen, replicated)
	c.specs = c.named
	if marked := backlogs(nodes, c.group.Seen); !c.all && len(marked) > 0 {
		c.specs, c.all, err = r.withBacklogs(ctx, slices.Clone(c.named), replicated, marked, c.mode.Barrier)
	}
	return c, err
}

// compared returns a phrase for the operator that names the tables, or the rows of tables, that were compared.
func compared(specs []rowsync.Spec, all bool) string {
	if all {
		return "all tables"
	}
	names := make([]string, len(specs))
	for i, s := range specs {
		names[i] = s.Name.String()
		if s.Keys != nil {
			names[i] = "rows of " + names[i]
		}
	}
	return cmp.Or(strings.Join(names, ", "), "no row was written by two nodes")
}

// awaitProviders observes the nodes until the provider of each subscription is known, for at most providerLimit. An apply
// worker that fails immediately never reveals its provider, so rows that block workers are removed in the meantime.
func (r *Run) awaitProviders(ctx context.Context, p planner.Plan, nodes []string) error {
	known := func(topology.Observation) bool { return r.Group(nodes...).UnknownProvider() == nil }
	if obs, err := r.waiter.Refresh(ctx); err != nil || known(obs) {
		return err
	}
	w := r.waiter.Begin(r.waitOptions(p))
	return unblock.Meanwhile(ctx, func(ctx context.Context) error {
		mesh.AwaitProviders(ctx, providerLimit, func(ctx context.Context) topology.Observation {
			obs, _ := r.Refresh(ctx) // it fails only with ctx
			return obs
		}, known)
		return ctx.Err()
	}, func(ctx context.Context) { w.Poll(ctx, nil) })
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
		return codes.New(string(planner.ComparisonWaits)).Conflict().Errorf("%s", why)
	}
	return nil
}

// unequalRows is the error if a comparison with a returned node could not make all rows equal.
func unequalRows(p planner.Plan, report rowsync.Report) error {
	if report.Undecided > 0 {
		return report.UndecidedRows("")
	}
	bad, class := step.Differing(report)
	return codes.New("rows_differ").On(p.Node).Class(class).
		Remedy("list them with healer verify --repair --dry-run, "+
			"and make them equal by hand as in docs/operating/troubleshooting.md#changing-a-row-on-one-node").
		Errorf("some rows still differ between %s and the other nodes (%s): %s",
			p.Node, strings.Join(p.Survivors, ", "), bad)
}

package steps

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
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// providerLimit is how long a comparison waits until it is known which node each subscription reads from.
	// PostgreSQL starts a worker that fails again after wal_retrieve_retry_interval, by default five seconds.
	providerLimit = 20 * time.Second
	// providerPoll is how often that is looked at.
	providerPoll = time.Second
)

// markComparisons marks, before a gap counts as closed, the nodes with which its rows could not be
// compared because they are away. Such a node may have changed rows that a laggard lacked and
// therefore skipped, and no log has these changes any more. Laggard and source both get the mark,
// because one of them may be lost as well.
//
// A survivor that is fenced off itself gets one because the comparison left out some of its rows. For
// the lost node see markUnsent.
func (r *Run) markComparisons(ctx context.Context, p planner.Plan, target string) error {
	lane, _ := p.Lane(target)
	if p.Kind != planner.Recovery || r.untouched(target) {
		return nil
	}
	for _, other := range append(r.away(p, target), r.apart(p)...) {
		for _, node := range []string{target, lane.Source} {
			if node == "" || node == other {
				continue
			}
			if err := r.oweTables(ctx, target, node, other, p.Node); err != nil {
				return err
			}
		}
	}
	return nil
}

// markOwnComparison marks a reader whose gap of the returned node could not be carried. The node
// sends those transactions now, but the others may have changed the rows already, and the reader
// has received these changes. Any reader is marked if the node may have applied transactions of
// others twice after a crash.
func (r *Run) markOwnComparison(ctx context.Context, p planner.Plan, reader topology.NodeState) error {
	repeats, err := r.Engine.Repeats(ctx, p.Node)
	if err != nil {
		return err
	}
	sub, reads := reader.From(p.Node)
	if !reads || sub.Progress >= p.Watermark && !repeats {
		return nil
	}
	if err := r.Engine.Owe(ctx, reader.Name, p.Node, p.Node); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.everyRow = true
	return nil
}

// untouched reports whether this run has found that the gap changes no row.
func (r *Run) untouched(target string) bool {
	r.mu.Lock()
	l := r.lanes[target]
	r.mu.Unlock()
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.touched != nil && l.touched.Len() == 0
}

// away are the nodes that the target reads from and that took no part, without the lost one.
func (r *Run) away(p planner.Plan, target string) (out []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t, _ := r.obs.Node(target)
	for _, n := range r.obs.Nodes {
		_, reads := t.From(n.Name)
		if reads && n.Name != p.Node && !n.InRecovery && !slices.Contains(p.Survivors, n.Name) {
			out = append(out, n.Name)
		}
	}
	return out
}

// apart are the survivors that others are fenced off from, because they are back and not admitted
// yet. Their own changes will come through replication.
func (r *Run) apart(p planner.Plan) (out []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range p.Survivors {
		if slices.ContainsFunc(r.obs.Nodes, func(n topology.NodeState) bool {
			_, fenced := n.FenceOf(s)
			return fenced && slices.Contains(p.Survivors, n.Name)
		}) {
			out = append(out, s)
		}
	}
	return out
}

// checkCompare: no node has a mark for a pending comparison.
func (r *Run) checkCompare(ctx context.Context, p planner.Plan, _ planner.Step) (bool, string, error) {
	for _, name := range p.Survivors {
		n, err := r.observe(ctx, name)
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
	peers, pairs, err := r.mesh(nodes, obs)
	if err != nil {
		return executor.Result{}, err
	}
	replicated, err := tables.Of(ctx, r.Engine, pairs)
	if err != nil {
		return executor.Result{}, err
	}
	named, all := owed(nodes, obs, replicated)
	specs, barrier := named, r.unblockingBarrier(p, nodes, pairs)
	if marked := backlogs(nodes, obs); !all && len(marked) > 0 {
		if specs, all, err = r.withBacklogs(ctx, slices.Clone(named), replicated, marked, barrier); err != nil {
			return executor.Result{}, err
		}
	}
	resolution, err := r.resolution(ctx, p)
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
			return executor.Result{}, r.Wrap(p.Node, err)
		}
		if again, err = r.takeRemoved(); err != nil {
			return executor.Result{}, err
		}
		if again && !all {
			return r.applyCompare(ctx, p, s) // they were marked before: see openRejoin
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
			if err := r.Engine.ForgetMark(ctx, n.Name, o.Node, o.Mark); err != nil {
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

// mesh returns the nodes to compare, and the pairs of which one reads from the other.
func (r *Run) mesh(nodes []string, obs topology.Observation) (peers []rowsync.Node, pairs []engine.Pair, err error) {
	for _, name := range nodes {
		n, _ := obs.Node(name)
		if !n.Reachable {
			return nil, nil, topology.Faultf(topology.Transient, "node_unreachable", "%s cannot be read: %s", name, n.Problem)
		}
		server, err := r.server(name)
		if err != nil {
			return nil, nil, err
		}
		peers = append(peers, r.Repair.Node(n, server.Session))
	}
	if err := unknownAmong(nodes, obs); err != nil { // else a table might be compared without the node
		return nil, nil, err
	}
	for _, pair := range mutual(nodes) {
		to, _ := obs.Node(pair.To)
		if sub, ok := to.From(pair.From); ok && (sub.Enabled || sub.Halted || sub.TakenOver()) {
			pairs = append(pairs, pair)
		}
	}
	return peers, pairs, nil
}

// unknownAmong is an error if one of the nodes may read from another, and nothing shows it.
func unknownAmong(nodes []string, obs topology.Observation) error {
	for _, pair := range mutual(nodes) {
		to, _ := obs.Node(pair.To)
		if sub, unknown := to.UnknownTo(pair.From); unknown {
			return topology.Faultf(topology.Transient, string(planner.ProviderUnknown),
				"nothing shows yet which node subscription %s of %s reads from: it may be %s", sub.Name, to.Name, pair.From)
		}
	}
	return nil
}

// lookForProviders observes the nodes, until it is known which of them each reads from. A worker that fails at
// once never shows it, so rows in its way are removed meanwhile. If it stays unknown, mesh says so.
func (r *Run) lookForProviders(ctx context.Context, p planner.Plan, nodes []string) (obs topology.Observation, err error) {
	obs, err = r.look(ctx, r.Trigger().Lost)
	if err != nil || unknownAmong(nodes, obs) == nil {
		return obs, err
	}
	waiting, cancel := context.WithTimeout(ctx, providerLimit)
	defer cancel()
	p.Survivors = nodes
	f := r.unblocker(p)
	_ = unblock.Meanwhile(waiting, func(ctx context.Context) error {
		for unknownAmong(nodes, obs) != nil && postgres.Pause(ctx, providerPoll) == nil {
			if now, err := r.look(ctx, r.Trigger().Lost); err == nil {
				obs = now
			}
		}
		return nil
	}, func(ctx context.Context) { f.look(ctx, nil) })
	return obs, ctx.Err()
}

// checkCompared fails if the rows of the nodes cannot be compared any more.
func (r *Run) checkCompared(ctx context.Context, nodes []string) error {
	now := make([]topology.NodeState, len(nodes))
	if err := parallel.Each(nodes, func(i int, name string) (err error) {
		now[i], err = r.observe(ctx, name)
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
	bad, class := differing(report)
	return &topology.Fault{
		Class: class, Code: "rows_differ", Node: p.Node,
		Hint: "healer verify --repair --dry-run shows them; make them equal on all nodes, then it goes on",
		Err:  fmt.Errorf("the rows of %s and %s could not all be made equal: %s", p.Node, strings.Join(p.Survivors, ", "), bad),
	}
}

package demo

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/events"
	"healer/internal/command/demo/compare"
	"healer/internal/command/demo/show"
	"healer/internal/command/demo/workload"
	"healer/internal/lab/localcluster"
)

// step is one step of the demo: its title, time limit and action; do returns a description of the
// result.
type step struct {
	name  string
	says  string
	limit time.Duration
	do    func(ctx context.Context) (string, error)
}

// steps are the steps in order. None sleeps: each waits for what it needs.
func (r *run) steps() []step {
	o := r.opts
	kill, late, ahead := o.Kill, o.laggard(), o.ahead()
	steps := []step{
		{"servers", fmt.Sprintf("start %d PostgreSQL servers that replicate both ways", o.Nodes), 3 * time.Minute, r.startServers},
		{"agents", "start an agent for each server, from one cluster file", time.Minute, r.startAgents},
		{"ready", "wait until the agents agree and every recovery slot is in place", 2 * time.Minute, r.awaitReady},
		{"workload", "write on every node", time.Minute, r.startWorkload},
		{"gap", fmt.Sprintf("cut the link %s → %s and write %d rows on %s", kill, late, o.Rows, kill), 10 * time.Minute, r.makeGap},
		{"share", fmt.Sprintf("let %s change rows that %s wrote and %s has not received", ahead, kill, late), time.Minute, r.share},
		{"kill", fmt.Sprintf("SIGKILL the server and the agent of %s", kill), time.Minute, r.kill},
		{"detect", "wait for node.failed", time.Minute, r.awaitFailed},
		{"heal", "wait for recovery.verified", 5 * time.Minute, r.awaitVerified},
		{"healed", fmt.Sprintf("look for the gap on every survivor, while %s is down", kill), time.Minute, r.findGap},
		{"return", fmt.Sprintf("restore the link, start %s and its agent again", kill), time.Minute, r.restart},
		{"rejoin", "wait for node.rejoined", time.Duration(o.Nodes) * time.Minute, r.awaitRejoined},
		{"settle", "stop writing, wait until every node has everything", 2 * time.Minute, r.settle},
		{"compare", "compare every row of every table on every node", 5 * time.Minute, r.compare},
	}
	if o.quorum() {
		return r.withQuorum(steps)
	}
	return steps
}

// story runs the steps until one fails.
func (r *run) story(ctx context.Context) error {
	for _, s := range r.steps() {
		begin := time.Now()
		r.view.Show(show.Step{At: r.now(), Name: s.name, What: s.says})
		step, cancel := context.WithTimeoutCause(ctx, s.limit, fmt.Errorf("the demo's time limit of %s for this step has passed", s.limit))
		said, err := s.do(step)
		cancel()
		end := show.Step{At: r.now(), Name: s.name, What: said, Ended: true, Took: time.Since(begin)}
		if err != nil {
			end.Err = fmt.Errorf("the demo's step %q failed: %w", s.says, err)
		}
		r.view.Show(end)
		if err != nil {
			return end.Err
		}
	}
	return nil
}

// kill is the loss of a host: all processes end without a chance to say so.
func (r *run) kill(ctx context.Context) (string, error) {
	node := r.opts.Kill
	r.work.ResetPauses()
	r.atKill = r.work.Stats()
	r.killed = time.Now()
	err := r.cluster.KillNode(ctx, node)
	r.view.Show(show.Killed{At: show.Stamp(r.killed.Sub(r.begin)), Node: node})
	r.life(node, func(l *show.Life) { l.Server, l.Agent = false, false })
	return "killed " + node, err
}

func (r *run) awaitFailed(ctx context.Context) (string, error) {
	s, err := r.watch.await(ctx, r.killed, events.NodeFailed, r.opts.Kill)
	if err != nil {
		return "", err
	}
	r.report.DetectedAfterMS = s.at.Sub(r.killed).Milliseconds()
	return fmt.Sprintf("detected %s after the kill", seconds(r.report.DetectedAfterMS)), nil
}

func (r *run) awaitVerified(ctx context.Context) (string, error) {
	s, err := r.watch.await(ctx, r.killed, events.RecoveryVerified, r.opts.Kill)
	if err != nil {
		return "", err
	}
	var v events.Verified
	if err := json.Unmarshal(s.event.Data, &v); err != nil {
		return "", fmt.Errorf("data of %s: %w", s.event.Kind(), err)
	}
	r.report.VerifiedAfterMS = s.at.Sub(r.killed).Milliseconds()
	r.report.Source, r.report.TransactionsRecovered = v.Source, v.TransactionsRecovered
	r.report.RowsRepaired, r.report.RowsTouched = v.RowsRepaired, v.RowsCompared
	r.report.PhasesMS = v.PhasesMS
	if v.Laggards != nil {
		r.report.Laggards = v.Laggards
	}
	r.measureWrites()
	return fmt.Sprintf("%d transactions replayed, %d rows repaired, verified %s after the kill",
		v.TransactionsRecovered, v.RowsRepaired, seconds(r.report.VerifiedAfterMS)), nil
}

// findGap does not take the agents' word for it. Later, the killed node could have sent the rows itself.
func (r *run) findGap(ctx context.Context) (string, error) {
	return r.opts.laggard() + " has the rows that it lacked", r.awaitGap(ctx, r.opts.survivors())
}

// measureWrites counts what the survivors have written since the kill.
func (r *run) measureWrites() {
	var longest time.Duration
	for i, s := range r.work.Stats() {
		if s.Node == r.opts.Kill {
			continue
		}
		r.report.WritesDuringRecovery[s.Node] = s.Transactions - r.atKill[i].Transactions
		longest = max(longest, s.Pause)
	}
	r.report.LongestPauseMS = longest.Milliseconds()
}

func (r *run) restart(ctx context.Context) (string, error) {
	node := r.opts.Kill
	if err := r.cluster.Mesh.Heal(); err != nil {
		return "", err
	}
	for _, to := range r.opts.cutOff() {
		r.view.Show(show.Cut{At: r.now(), From: node, To: to, Whole: true})
	}
	r.killed = time.Now() // the return is measured from here
	if err := r.cluster.StartNode(ctx, node); err != nil {
		return "", err
	}
	r.life(node, func(l *show.Life) { l.Agent = true })
	return node + " runs again", nil
}

func (r *run) awaitRejoined(ctx context.Context) (string, error) {
	s, err := r.watch.await(ctx, r.killed, events.NodeRejoined, r.opts.Kill)
	if err != nil {
		return "", err
	}
	r.report.Rejoined = true
	r.report.RejoinedAfterMS = s.at.Sub(r.killed).Milliseconds()
	return fmt.Sprintf("%s rejoined after %s", r.opts.Kill, seconds(r.report.RejoinedAfterMS)), nil
}

func (r *run) settle(ctx context.Context) (string, error) {
	r.work.Stop()
	// The agents may still be at work on the rows of the node that has returned.
	if err := r.awaitAgents(ctx, r.cluster.Healthy); err != nil {
		return "", err
	}
	if err := r.cluster.Mesh.WaitCaughtUp(ctx); err != nil {
		return "", err
	}
	var rows int64
	for _, s := range r.work.Stats() {
		rows += s.Rows
	}
	return fmt.Sprintf("%d rows were written, and nothing is under way", rows+r.burst.Rows), nil
}

func (r *run) compare(ctx context.Context) (string, error) {
	res, err := compare.Tables(ctx, r.cluster.Mesh.Nodes())
	if err != nil {
		return "", err
	}
	r.report.Converged = res.Differing == 0
	r.report.TablesCompared, r.report.RowsCompared, r.report.RowsDiffering = res.Tables, res.Rows, res.Differing
	r.report.Differences = res.Differences
	if !r.report.Converged {
		return "", fmt.Errorf("%w: %d rows differ", ErrNotConverged, res.Differing)
	}
	return fmt.Sprintf("%d rows of %d tables are equal on %s", res.Rows, res.Tables, strings.Join(r.opts.names(), ", ")), nil
}

// makeGap cuts a link, writes the gap, and waits until every survivor but one has received it.
func (r *run) makeGap(ctx context.Context) (string, error) {
	node, late := r.opts.Kill, r.opts.laggard()
	r.cluster.Mesh.Link(node, late).Cut()
	r.view.Show(show.Cut{At: r.now(), From: node, To: late})
	var err error
	var noted int64
	r.burst, err = r.work.Burst(ctx, r.cluster.Mesh.Node(node), r.opts.Rows, func(done int64) {
		if done-noted >= max(1000, int64(r.opts.Rows)/5) {
			noted = done
			r.note("%d of %d rows written", done, r.opts.Rows)
		}
	})
	if err != nil {
		return "", err
	}
	r.report.GapRows = r.burst.Rows
	// A node applies the transactions in order, so one that has the last has the whole gap.
	last, err := r.work.Burst(ctx, r.cluster.Mesh.Node(node), 1, func(int64) {})
	if err != nil {
		return "", err
	}
	r.gap = slices.Concat(r.burst.Customers, last.Customers)
	if err := r.awaitGap(ctx, slices.DeleteFunc(r.opts.survivors(), func(n string) bool { return n == late })); err != nil {
		return "", err
	}
	if r.watch.count()[events.LinkRelayed] > 0 {
		return fmt.Sprintf("%d rows took so long that the agents relay them to %s", r.burst.Rows, late), nil
	}
	if has, err := r.fewest(ctx, []string{late}, r.gap); err != nil || has > 0 {
		return "", cmp.Or(err, errors.New(late+" still received the test rows, so the demo failed to cut its replication link"))
	}
	return fmt.Sprintf("%d rows in %d transactions are missing on %s", r.burst.Rows, r.burst.Transactions, late), nil
}

// awaitGap waits until these nodes have the customers with which the gap begins and ends.
func (r *run) awaitGap(ctx context.Context, nodes []string) error {
	return localcluster.Await(ctx, func(ctx context.Context) error {
		has, err := r.fewest(ctx, nodes, r.gap)
		if err == nil && has < int64(len(r.gap)) {
			err = fmt.Errorf("one of %v has only %d of the %d customers in the gap", nodes, has, len(r.gap))
		}
		return err
	})
}

// fewest returns how many of these customers the node with the fewest has.
func (r *run) fewest(ctx context.Context, nodes []string, customers []int64) (int64, error) {
	least := int64(len(customers))
	for _, n := range nodes {
		has, err := workload.Present(ctx, r.cluster.Mesh.Node(n), customers)
		if err != nil {
			return 0, err
		}
		least = min(least, has)
	}
	return least, nil
}

// share lets a survivor change rows of the gap. The laggard gets these changes before the rows, so
// they have to wait for the replay, or the rows have to be repaired after it.
func (r *run) share(context.Context) (string, error) {
	orders := r.burst.Orders[max(0, len(r.burst.Orders)-sharedOrders):]
	r.work.Share(r.cluster.Mesh.Node(r.opts.ahead()), orders)
	return fmt.Sprintf("%s changes and deletes %d orders of %s", r.opts.ahead(), len(orders), r.opts.Kill), nil
}

// sharedOrders is how many orders of the gap another node changes.
const sharedOrders = 200

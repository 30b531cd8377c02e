package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"healer/events"
	"healer/internal/command/demo/compare"
	"healer/internal/command/demo/show"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/topology"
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
	at, err := r.position(ctx, node)
	if err != nil {
		return "", err
	}
	for _, n := range r.opts.survivors() {
		if n == late {
			continue
		}
		err := localcluster.Await(ctx, func(ctx context.Context) error { return r.hasApplied(ctx, n, node, at) })
		if err != nil {
			return "", err
		}
	}
	if r.watch.count()[events.LinkRelayed] > 0 {
		return fmt.Sprintf("%d rows took so long that the agents relay them to %s", r.burst.Rows, late), nil
	}
	if err := r.hasApplied(ctx, late, node, at); err == nil {
		return "", errors.New(late + " still received the test rows, so the demo failed to cut its replication link")
	}
	return fmt.Sprintf("%d rows in %d transactions are missing on %s", r.burst.Rows, r.burst.Transactions, late), nil
}

// position is the end of the node's log after another transaction, so that the progress of its
// peers gets past it.
func (r *run) position(ctx context.Context, node string) (topology.LSN, error) {
	text, err := localpg.Value[string](ctx, r.cluster.Mesh.Node(node), `select pg_current_wal_insert_lsn()::text`)
	if err != nil {
		return 0, err
	}
	if _, err := r.work.Burst(ctx, r.cluster.Mesh.Node(node), 1, func(int64) {}); err != nil {
		return 0, err
	}
	return topology.ParseLSN(text)
}

// hasApplied is an error unless the node has applied everything of origin up to at.
func (r *run) hasApplied(ctx context.Context, node, origin string, at topology.LSN) error {
	p, err := readProgress(ctx, r.cluster.Mesh.Node(node))
	if has := p.Applied[localpg.SubscriptionName(node, origin)]; err == nil && has < at {
		err = fmt.Errorf("%s has applied the changes from %s only up to LSN %s, and has not yet reached LSN %s", node, origin, has, at)
	}
	return err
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

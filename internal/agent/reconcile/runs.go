package reconcile

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/api"
	"healer/executor"
	"healer/internal/agent/history"
	"healer/internal/agent/observe"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/topology"
)

const (
	// readmitCatchUp is the timeout each time that a readmission waits for replication to catch up.
	readmitCatchUp = time.Hour
	// readmitLockWait is how long a readmission waits for its advisory lock. It is short, because the reconcile loop is
	// blocked meanwhile.
	readmitLockWait = 100 * time.Millisecond
	// rebuildJobs and rebuildPause are the defaults of healer node rebuild.
	rebuildJobs  = 2
	rebuildPause = 10 * time.Second
)

// errSuspended interrupts a readmission. Unlike a recovery it is not left to finish, because it may take hours and can
// safely start over.
var errSuspended = errors.New("the node was not added back to the cluster, " +
	"because an operator paused Healer or put the node under maintenance: " +
	"run `healer resume`, or `healer node maintenance NODE --end`")

// runForNode carries out the plan for a lost or returned node.
func (s *Scheduler) runForNode(ctx context.Context, obs topology.Observation, c planner.Case) {
	job := s.job(c.Trigger, c.Plan, obs)
	job.Next = s.next
	job.Earlier = s.uncompared.take(c.Plan)
	if c.Plan.Kind == planner.Recovery {
		var end func()
		watch := stallWatch{node: c.Plan.Node, since: time.Now()}
		ctx, end = executor.UntilLost(ctx, observe.ActivePause, func() error { return watch.check(s.Snapshot()) })
		defer end()
	}
	if onlyCompares(c.Plan) {
		var end func()
		ctx, end = executor.UntilLost(ctx, observe.ActivePause, func() error { return newGap(obs, s.Snapshot()) })
		defer end()
	}
	s.uncompared.keep(c.Plan, s.execute(ctx, job))
}

// job wraps a plan for workflow.Run. Its policy treats the plan as already started, so new orders only affect the next
// run.
func (s *Scheduler) job(t planner.Trigger, p planner.Plan, obs topology.Observation) workflow.Job {
	return workflow.Job{
		Plan: p, Trigger: t, Observation: obs, Policy: func() planner.Policy { return s.Orders.Current().Begun(p) },
	}
}

// next returns the lost nodes whose recovery will follow the one that is running.
func (s *Scheduler) next() []string {
	w := s.Snapshot()
	w.Notes = s.notes
	s.Table.Inform(&w)
	return w.Next()
}

// readmit runs the plan that brings a refused node back, either by reconciling its rows with those of the other nodes
// or by rebuilding it as fill says.
func (s *Scheduler) readmit(ctx context.Context, obs topology.Observation, r *planner.Readmission,
	fill member.FillOptions,
) workflow.Outcome {
	p := r.Plan
	job := s.job(r.Trigger, p, obs)
	job.Member = member.Choices{
		CatchUp: readmitCatchUp, LockWait: readmitLockWait,
		Reconcile: member.ReconcileOptions{Replaced: s.ReplacedRows},
	}
	if p.Kind == planner.Rebuild {
		fill.Jobs = rebuildJobs
		fill.Pause = rebuildPause
		job.Member.Fill = fill
		job.Member.Display = member.Unseen{}
	}
	allowed, end := executor.UntilLost(ctx, observe.ActivePause, func() error { return s.stillAllowed(p.Node) })
	defer end()
	out := s.execute(allowed, job)
	if out.State == executor.Yielded {
		s.Log.Info("this agent has stopped readmitting the node", "node", p.Node, "error", out.Err)
	}
	switch {
	case out.State != executor.Rejoined:
	case p.Kind == planner.Rebuild:
		s.Log.Warn("node was rebuilt with a copy of another node's data",
			"node", p.Node, "rows", out.Member.RowsCopied, "notes", out.Member.Notes)
	default:
		s.Log.Warn("node is taken back: it was readmitted, and its rows were reconciled with those of the other nodes",
			"node", p.Node, "report", out.Member.Reconciled.Text(p.Node))
	}
	return out
}

func (s *Scheduler) stillAllowed(node string) error {
	pol := s.Orders.Current().For(node, s.Snapshot().Observation)
	if pol.Paused || slices.Contains(pol.Maintenance, node) {
		return errSuspended
	}
	return nil
}

// execute runs a plan for a node, and registers the run so that the status shows it and an operator can cancel it.
func (s *Scheduler) execute(ctx context.Context, job workflow.Job) workflow.Outcome {
	p := job.Plan
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if !s.Table.Begin(p, cancel, time.Now()) {
		return workflow.Outcome{Outcome: executor.Outcome{State: executor.Yielded, Plan: p}, Uncompared: job.Earlier}
	}
	if s.Orders.Cancelled(p.Node) { // the cancellation arrived just before Begin
		s.Table.Cancel(p.Node)
	}
	s.History.Running(&api.Recovery{
		ID: p.ID, Kind: string(p.Kind), Node: p.Node, State: api.RecoveryRunning, Source: p.Source, Started: time.Now(),
	})
	job.Blocked = func(r *planner.Refusal) { s.Refuse(p, r) }
	out := workflow.Run(ctx, s.RunEnv, job)
	if errors.Is(out.Err, errStalled) { // the long back-off gives the rejoin its turn
		out.State = executor.Failed
		out.Replan = false
	}
	s.History.Running(nil)
	s.Table.Ended(p, out.Outcome, time.Now())
	if r, ok := history.RecoveryOf(p, out.Outcome); ok {
		s.History.Ended(r)
	}
	return out
}

// healLinks starts the plans for stopped links in the background.
func (s *Scheduler) healLinks(ctx context.Context, w planner.World, d planner.Decision) {
	d.Links = slices.Concat(d.Links, s.climb(ctx, w, d.Acts))
	s.Table.DecidedLinks(w, d)
	s.answerQuestions(ctx, w)
	for _, c := range d.Links {
		if d.Acts {
			s.Refuse(c.Plan, c.Refusal)
		}
		if c.Run && ctx.Err() == nil && s.Table.Begin(c.Plan, nil, w.Now) {
			s.Go(func() {
				out := workflow.Run(ctx, s.RunEnv, s.job(c.Trigger, c.Plan, w.Observation))
				s.followers.linkPlanEnded(c.Plan, out.Outcome)
				s.Table.Ended(c.Plan, out.Outcome, time.Now())
				s.Passes.Now()
			})
		}
	}
}

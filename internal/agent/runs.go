package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/api"
	"healer/executor"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/topology"
)

const (
	// readmitCatchUp is the timeout each time that a readmission waits for replication to catch up.
	readmitCatchUp = time.Hour
	// readmitLockWait is how long a readmission waits for its advisory lock. It is short, because the reconcile loop is blocked
	// meanwhile.
	readmitLockWait = 100 * time.Millisecond
	// rebuildJobs and rebuildPause are the defaults of healer node rebuild.
	rebuildJobs, rebuildPause = 2, 10 * time.Second
)

// errSuspended interrupts a readmission. Unlike a recovery it is not left to finish, because it may take hours and can safely
// start over.
var errSuspended = errors.New("the node was not added back to the cluster, because an operator paused Healer or put the node under maintenance: " +
	"run `healer resume`, or `healer node maintenance NODE --end`")

// runForNode carries out the plan for a lost or returned node.
func (s *scheduler) runForNode(ctx context.Context, obs topology.Observation, c planner.Case) {
	job := s.job(c.Trigger, c.Plan, obs)
	job.Next, job.Earlier = s.next, s.uncompared.take(c.Plan)
	if c.Plan.Kind == planner.Recovery {
		var end func()
		watch := stallWatch{node: c.Plan.Node, since: time.Now()}
		ctx, end = executor.UntilLost(ctx, activePause, func() error { return watch.check(s.observer.last()) })
		defer end()
	}
	s.uncompared.keep(c.Plan, s.execute(ctx, job))
}

// job wraps a plan for workflow.Run. Its policy treats the plan as already started, so new orders only affect the next run.
func (s *scheduler) job(t planner.Trigger, p planner.Plan, obs topology.Observation) workflow.Job {
	return workflow.Job{Plan: p, Trigger: t, Observation: obs, Policy: func() planner.Policy { return s.orders.current().Begun(p) }}
}

// next returns the lost nodes whose recovery will follow the one that is running.
func (s *scheduler) next() []string {
	w := s.observer.last()
	w.Notes = s.notes
	s.table.Inform(&w)
	return w.Next()
}

// readmit runs the plan that brings a refused node back, either by reconciling its rows with those of the other nodes or by
// rebuilding it as fill says.
func (s *scheduler) readmit(ctx context.Context, obs topology.Observation, r *planner.Readmission, fill member.FillOptions) workflow.Outcome {
	p := r.Plan
	job := s.job(r.Trigger, p, obs)
	job.Member = member.Choices{
		CatchUp: readmitCatchUp, LockWait: readmitLockWait, Reconcile: member.ReconcileOptions{Replaced: s.replacedRows},
	}
	if p.Kind == planner.Rebuild {
		fill.Jobs, fill.Pause = rebuildJobs, rebuildPause
		job.Member.Fill, job.Member.Display = fill, member.Unseen{}
	}
	allowed, end := executor.UntilLost(ctx, activePause, func() error { return s.stillAllowed(p.Node) })
	defer end()
	out := s.execute(allowed, job)
	if out.State == executor.Yielded {
		s.log.Info("this agent has stopped readmitting the node", "node", p.Node, "error", out.Err)
	}
	switch {
	case out.State != executor.Rejoined:
	case p.Kind == planner.Rebuild:
		s.log.Warn("node was rebuilt with a copy of another node's data", "node", p.Node, "rows", out.Member.RowsCopied, "notes", out.Member.Notes)
	default:
		s.log.Warn("node is taken back: it was readmitted, and its rows were reconciled with those of the other nodes",
			"node", p.Node, "report", out.Member.Reconciled.Text(p.Node))
	}
	return out
}

func (s *scheduler) stillAllowed(node string) error {
	if pol := s.orders.current().For(node, s.observer.view.observation()); pol.Paused || slices.Contains(pol.Maintenance, node) {
		return errSuspended
	}
	return nil
}

// execute runs a plan for a node, and registers the run so that the status shows it and an operator can cancel it.
func (s *scheduler) execute(ctx context.Context, job workflow.Job) workflow.Outcome {
	p := job.Plan
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if !s.table.Begin(p, cancel, time.Now()) {
		return workflow.Outcome{Outcome: executor.Outcome{State: executor.Yielded, Plan: p}, Uncompared: job.Earlier}
	}
	if s.orders.cancelled(p.Node) { // the cancellation arrived just before Begin
		s.table.Cancel(p.Node)
	}
	s.history.running(&api.Recovery{ID: p.ID, Kind: string(p.Kind), Node: p.Node, State: api.RecoveryRunning, Source: p.Source, Started: time.Now()})
	job.Blocked = func(r *planner.Refusal) { s.refuse(p, r) }
	out := workflow.Run(ctx, s.runEnv, job)
	if errors.Is(out.Err, errStalled) { // the long back-off gives the rejoin its turn
		out.State, out.Replan = executor.Failed, false
	}
	s.history.running(nil)
	s.table.Ended(p, out.Outcome, time.Now())
	if r, ok := recoveryOf(p, out.Outcome); ok {
		s.history.ended(r)
	}
	return out
}

// healLinks starts the plans for stopped links in the background.
func (s *scheduler) healLinks(ctx context.Context, w planner.World, d planner.Decision) {
	d.Links = slices.Concat(d.Links, s.climb(ctx, w, d.Acts))
	s.table.DecidedLinks(w, d)
	s.answerQuestions(ctx, w)
	for _, c := range d.Links {
		if d.Acts {
			s.refuse(c.Plan, c.Refusal)
		}
		if c.Run && ctx.Err() == nil && s.table.Begin(c.Plan, nil, w.Now) {
			s.background.Go(func() {
				out := workflow.Run(ctx, s.runEnv, s.job(c.Trigger, c.Plan, w.Observation))
				s.followers.linkPlanEnded(c.Plan, out.Outcome)
				s.table.Ended(c.Plan, out.Outcome, time.Now())
				s.passes.now()
			})
		}
	}
}

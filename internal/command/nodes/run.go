package nodes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"healer/control"
	"healer/executor"
	"healer/internal/command/reach"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
)

const (
	// sourceName is the source of the command's events, and its name in the journal.
	sourceName = "healer-node"
	// lockWait is how long a run that was killed may still hold the node's lock.
	lockWait = 5 * time.Second
	// cancelPoll is how often the agents are asked whether the plan is cancelled.
	cancelPoll = 2 * time.Second
)

// job is a plan with the operator's choices. Its run shows its progress on say.
func (m *observed) job(t planner.Trigger, p planner.Plan, c member.Choices, say io.Writer) workflow.Job {
	c.Display, c.LockWait = &progress{out: say}, lockWait
	return workflow.Job{Plan: p, Trigger: t, Observation: m.seen, Member: c}
}

// carryOut runs the plan, and says whether its events were published. The agents have its journal from these.
func (m *observed) carryOut(ctx context.Context, job workflow.Job, say io.Writer) (_ member.Report, event string, err error) {
	bus, mute := reach.OpenBus(context.WithoutCancel(ctx), m.Config, sourceName, job.Plan.Node)
	env := m.Env(sourceName)
	env.Publisher, env.Journal = bus, executor.Publishing{Local: &progress{out: say}, Publisher: bus, Cluster: m.Config.Cluster}
	running, end := m.untilCancelled(ctx, job.Plan)
	job.Member.Locked = job.Member.Locked || m.unlock != nil
	out := workflow.Run(running, env, job)
	m.endTurn()
	end()
	err = failure(out.Outcome)
	if out.Unclean != nil {
		err = errors.Join(err, out.Unclean)
	}
	if mute == nil {
		mute = bus.Finish(ctx)
	}
	if mute != nil {
		return out.Member, "not published: " + mute.Error(), err
	}
	return out.Member, "published", err
}

// untilCancelled returns a context that also ends when an operator cancels the plan through an agent.
func (m *observed) untilCancelled(ctx context.Context, p planner.Plan) (context.Context, func()) {
	asking, stopAsking := context.WithCancel(ctx)
	running, end := executor.UntilLost(ctx, cancelPoll, func() error {
		for _, s := range reach.Answering(asking, m.Config) {
			for _, e := range s.Control {
				if e.Kind == control.Cancellation && control.PlanOf(e.Subject).ID == p.ID {
					return executor.ErrCancelled
				}
			}
		}
		return nil
	})
	return running, func() { stopAsking(); end() }
}

// failure is the error of a run, with the step at which it ended.
func failure(o executor.Outcome) error {
	for _, s := range o.Steps {
		if s.Err != nil {
			return fmt.Errorf("%s: %w", s.Step.Kind, s.Err)
		}
	}
	return o.Err
}

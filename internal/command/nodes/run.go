package nodes

import (
	"context"
	"fmt"
	"io"
	"time"

	"healer/control"
	"healer/executor"
	"healer/internal/command/reach"
	"healer/internal/workflow/membership"
	"healer/planner"
	"healer/postgres"
)

const (
	// sourceName is the source of the command's events, and its name in the journal.
	sourceName = "healer-node"
	// lockWait is how long a run that was killed may still hold the node's lock.
	lockWait = 5 * time.Second
	// cancelPoll is how often the agents are asked whether the plan is cancelled.
	cancelPoll = 2 * time.Second
)

// newRun completes the options of a run, which shows its progress on say.
func (m *mesh) newRun(o membership.Options, say io.Writer) *membership.Run {
	o.Config, o.Engine, o.Servers, o.Repairs, o.Observation = m.cfg, m.Engine, m.Servers, m.Repairs, m.seen
	o.Display = &progress{out: say}
	return membership.New(o)
}

// carryOut runs the plan, and says whether its events were published. The agents have its journal from these.
func (m *mesh) carryOut(ctx context.Context, run *membership.Run, say io.Writer) (event string, err error) {
	if err := run.Lock(ctx, lockWait); err != nil {
		return "", err
	}
	bus, mute := reach.OpenBus(context.WithoutCancel(ctx), m.cfg, sourceName, run.Plan.Node)
	exec, err := executor.NewOnce(executor.Config{
		Agent: sourceName, Handlers: run.Handlers(), Publisher: bus,
		Journal: executor.Publishing{Local: &progress{out: say}, Publisher: bus, Cluster: m.cfg.Cluster},
	})
	if err == nil {
		defer postgres.KeepReady(ctx, m.Servers, run.Plan.Servers())()
		running, end := m.untilCancelled(ctx, run.Plan)
		err = failure(exec.Run(running, run.Plan))
		end()
	}
	if mute == nil {
		mute = bus.Finish(ctx)
	}
	if mute != nil {
		return "not published: " + mute.Error(), err
	}
	return "published", err
}

// untilCancelled returns a context that also ends when an operator cancels the plan through an agent.
func (m *mesh) untilCancelled(ctx context.Context, p planner.Plan) (context.Context, func()) {
	asking, stopAsking := context.WithCancel(ctx)
	running, end := executor.UntilLost(ctx, cancelPoll, func() error {
		limited, cancel := context.WithTimeout(asking, agentAnswers)
		defer cancel()
		for _, s := range reach.Agents(limited, m.cfg) {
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

package fault

import (
	"context"
	"fmt"
	"time"
)

func agentOf(a *Active) (Agent, error) { return a.world.Agent(a.Node) }

// mortalAgent gets an agent that the fault ends. It is started again when that is healed.
func mortalAgent(a *Active) (Agent, error) {
	g, err := agentOf(a)
	if err != nil {
		return nil, err
	}
	a.onHeal(func(context.Context) error {
		if g.Running() {
			return nil
		}
		return g.Start()
	})
	return g, nil
}

func agentKill(_ context.Context, a *Active) error {
	g, err := mortalAgent(a)
	if err != nil {
		return err
	}
	g.Kill()
	return a.prove(gone(nil, g, "agent"), "the agent's process is reaped")
}

// wiper is a world that can remove the files of an agent that is down.
type wiper interface{ WipeAgent(node string) error }

func agentWipe(ctx context.Context, disks wiper, a *Active) error {
	if err := agentKill(ctx, a); err != nil {
		return err
	}
	return a.prove(disks.WipeAgent(a.Node), "%s, and its data directory removed", a.Proof)
}

func agentStop(ctx context.Context, g Agent, a *Active) error {
	return a.prove(gone(g.Stop(ctx), g, "agent"), "the agent's process is reaped")
}

func agentFreeze(ctx context.Context, g Agent, a *Active) error {
	a.onHeal(func(context.Context) error { g.Thaw(); return nil })
	return a.prove(g.Freeze(ctx), "the agent's process is stopped")
}

// clockSlack is by how much an agent's clock may seem to differ, because dates in HTTP
// are in whole seconds.
const clockSlack = 3 * time.Second

func clockStep(ctx context.Context, g Agent, a *Active) error {
	if a.Fault.Offset.Abs() <= 2*clockSlack {
		return fmt.Errorf("offset %s: use more than %s either way, or the step is too small to be measured", a.Fault.Offset, 2*clockSlack)
	}
	a.onHeal(func(context.Context) error {
		if !g.Running() {
			return nil // after a restart it has the right time
		}
		return g.StepClock(0)
	})
	if err := g.StepClock(a.Fault.Offset); err != nil {
		return err
	}
	said, err := g.Clock(ctx)
	if err != nil {
		return err
	}
	if off := time.Until(said) - a.Fault.Offset; off.Abs() > clockSlack {
		return fmt.Errorf("the agent's clock was not shifted: it reports %s", said)
	}
	a.Proof = "its HTTP server says that it is " + said.UTC().Format(time.RFC3339)
	return nil
}

func natsLeaderLoss(ctx context.Context, a *Active) error {
	leader, err := a.world.StreamLeader(ctx)
	if err != nil {
		return err
	}
	a.Node = leader
	err = agentKill(ctx, a)
	return a.prove(err, "%s; it led the stream, beside %s", a.Proof, leader)
}

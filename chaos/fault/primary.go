package fault

import (
	"context"
	"time"

	"healer/internal/concurrent/beat"
)

// fronted is a World whose clients follow the primary through HAProxy.
type fronted interface {
	Switchover(ctx context.Context, from, to string) (primary string, paused time.Duration, err error)
	ReloadHAProxy(ctx context.Context) error
	Pause(ctx context.Context, node string) error
	Resume(ctx context.Context, node string) error
}

// A switchover that is refused is ordered again, so that a node which has just returned gets the role at the
// first moment at which Healer allows it.
const insistFor, insistEvery = 3 * time.Second, 100 * time.Millisecond

func switchover(ctx context.Context, front fronted, a *Active) error {
	for begin := time.Now(); ; beat.Sleep(ctx, insistEvery) {
		primary, paused, err := front.Switchover(ctx, a.Node, a.Fault.Peer)
		if err == nil || time.Since(begin) > insistFor {
			return a.prove(moot(err), "%s is the primary; there was none for %s", primary, paused.Round(time.Millisecond))
		}
	}
}

func haproxyReload(ctx context.Context, front fronted, a *Active) error {
	return a.prove(front.ReloadHAProxy(ctx), "its master has started a new worker")
}

func pauseHealing(ctx context.Context, front fronted, a *Active) error {
	a.onHeal(func(ctx context.Context) error {
		return await(ctx, func() error { return front.Resume(ctx, a.Node) })
	})
	return a.prove(front.Pause(ctx, a.Node), "an agent has accepted the order")
}

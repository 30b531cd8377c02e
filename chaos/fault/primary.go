package fault

import (
	"context"
	"fmt"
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

func frontOf(w World) (fronted, error) {
	front, ok := w.(fronted)
	if !ok {
		return nil, Unable("no clients follow the primary", "add primary: true")
	}
	return front, nil
}

// A switchover that is refused is ordered again, so that a node which has just returned gets the role at the
// first moment at which Healer allows it.
const insistFor, insistEvery = 3 * time.Second, 100 * time.Millisecond

func switchover(ctx context.Context, w World, f Fault, a *Active) error {
	front, err := frontOf(w)
	if err != nil {
		return err
	}
	for begin := time.Now(); ; beat.Sleep(ctx, insistEvery) {
		primary, paused, err := front.Switchover(ctx, f.Node, f.Peer)
		if err == nil {
			a.Proof = fmt.Sprintf("%s is the primary; there was none for %s", primary, paused.Round(time.Millisecond))
			return nil
		}
		if time.Since(begin) > insistFor {
			return fmt.Errorf("%w: %w", ErrMoot, err)
		}
	}
}

func haproxyReload(ctx context.Context, w World, _ Fault, a *Active) error {
	front, err := frontOf(w)
	if err != nil {
		return err
	}
	if err := front.ReloadHAProxy(ctx); err != nil {
		return err
	}
	a.Proof = "its master has started a new worker"
	return nil
}

func pauseHealing(ctx context.Context, w World, f Fault, a *Active) error {
	front, err := frontOf(w)
	if err != nil {
		return err
	}
	a.onHeal(func(ctx context.Context) error {
		return await(ctx, func() error { return front.Resume(ctx, f.Node) })
	})
	if err := front.Pause(ctx, f.Node); err != nil {
		return err
	}
	a.Proof = "an agent has accepted the order"
	return nil
}

package agent

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"healer/config"
	"healer/detector"
	"healer/internal/data/server/access"
	"healer/postgres"
)

// shutdownEvery is how often each server is checked for a shutdown that waits for Healer's sessions.
const shutdownEvery = 2 * time.Second

// yieldingProber is a Prober whose session ends when the server's shutdown waits for it. Usually the session is terminated on the
// server, but that takes another session, which no agent may have if the server has only just started.
type yieldingProber struct {
	detector.Prober
	// answers is set if the server has answered the probe's last login, if only to say that it is shutting down. leaving is set
	// if the probe's session has to end.
	answers, leaving atomic.Bool
}

// yieldToShutdown watches for the shutdown of a node's server until the agent closes. It returns the prober to use in place of p.
func (a *Agent) yieldToShutdown(ctx context.Context, n config.Node, p detector.Prober) detector.Prober {
	y, watch := &yieldingProber{Prober: p}, access.New(a.servers[n.Name], n.DSN).WatchShutdown()
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for postgres.Pause(ctx, shutdownEvery) == nil {
			if y.answers.Load() && y.check(ctx, watch) {
				a.log.Debug("the server is stopping or starting, so Healer keeps no connection to it", "node", n.Name)
			}
		}
	}()
	a.onClose("watch for the shutdown of "+n.Name, func(context.Context) error {
		cancel(postgres.ErrUnwanted)
		<-done
		return nil
	})
	return y
}

func (y *yieldingProber) check(ctx context.Context, watch *access.ShutdownWatch) bool {
	ctx, cancel := context.WithTimeoutCause(ctx, checkLimit, postgres.ErrUnwanted)
	defer cancel()
	leaving := watch.Check(ctx)
	y.leaving.Store(leaving)
	return leaving
}

// Connect implements detector.Prober.
func (y *yieldingProber) Connect(ctx context.Context, dial time.Duration, accepted func()) (detector.Session, error) {
	s, err := y.Prober.Connect(ctx, dial, accepted)
	y.leaving.Store(false)
	refused, is := errors.AsType[*detector.ProbeError](err)
	y.answers.Store(err == nil || is && refused.Condition == detector.StartingUp)
	if err != nil {
		return nil, err
	}
	return yieldingSession{s, y}, nil
}

type yieldingSession struct {
	detector.Session
	of *yieldingProber
}

// Ping implements detector.Session.
func (s yieldingSession) Ping(ctx context.Context) error {
	if s.of.leaving.Load() {
		return &detector.ProbeError{Condition: detector.StartingUp, Err: errors.New("the database system is shutting down")}
	}
	return s.Session.Ping(ctx)
}

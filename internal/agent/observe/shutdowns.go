package observe

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"healer/detector"
	"healer/internal/data/server/access"
	"healer/postgres"
)

// shutdownEvery is how often each server is checked for a shutdown that waits for Healer's sessions.
const shutdownEvery = 2 * time.Second

// YieldingProber is a Prober whose session ends when the server's shutdown waits for it. Usually the session is
// terminated on the server, but that takes another session, which no agent may have if the server has only just
// started.
type YieldingProber struct {
	detector.Prober
	// answers is set if the server has answered the probe's last login, if only to say that it is shutting down.
	// leaving is set if the probe's session has to end.
	answers, leaving atomic.Bool
}

// Watch looks for the shutdown of the prober's server until ctx ends.
func (y *YieldingProber) Watch(ctx context.Context, watch *access.ShutdownWatch, log *slog.Logger) {
	for postgres.Pause(ctx, shutdownEvery) == nil {
		if y.answers.Load() && y.check(ctx, watch) {
			log.Debug("the server is stopping or starting, so Healer keeps no connection to it")
		}
	}
}

func (y *YieldingProber) check(ctx context.Context, watch *access.ShutdownWatch) bool {
	ctx, cancel := context.WithTimeoutCause(ctx, ReadLimit, postgres.ErrUnwanted)
	defer cancel()
	leaving := watch.Check(ctx)
	y.leaving.Store(leaving)
	return leaving
}

// Connect implements detector.Prober.
func (y *YieldingProber) Connect(ctx context.Context, dial time.Duration, accepted func()) (detector.Session, error) {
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
	of *YieldingProber
}

// Ping implements detector.Session.
func (s yieldingSession) Ping(ctx context.Context) error {
	if s.of.leaving.Load() {
		return &detector.ProbeError{
			Condition: detector.StartingUp, Err: errors.New("the database system is shutting down"),
		}
	}
	return s.Session.Ping(ctx)
}

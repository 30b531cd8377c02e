package bench

import (
	"context"
	"time"

	"golang.org/x/sys/unix"

	"healer/internal/lab/localcluster"
)

const (
	// settleLimit bounds the wait for agents.
	settleLimit = 5 * time.Minute
	// timerSlack is that of the packaged service.
	timerSlack = 5 * time.Millisecond
)

// AsService gives the calling thread the service's timer slack, which an agent that it starts inherits.
func AsService(string) error { return unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0, 0, 0) }

// StartAgents starts the agents, and returns when each reports a healthy cluster with all recovery slots.
func StartAgents(ctx context.Context, c *localcluster.Cluster) error {
	if err := c.StartAgents(); err != nil {
		return err
	}
	return localcluster.AwaitWithin(ctx, settleLimit, c.Healthy)
}

// Await waits until each agent reports what is wanted.
func Await(ctx context.Context, c *localcluster.Cluster, wanted localcluster.Condition) error {
	return localcluster.AwaitWithin(ctx, settleLimit, func(ctx context.Context) error { return c.Reports(ctx, wanted) })
}

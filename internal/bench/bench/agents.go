package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

const (
	// InitSettings are those that healer init writes.
	InitSettings = "profile: hands_off\nddl_triggers: true\n"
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

// AwaitRecording waits until the agents have switched the triggers on.
func AwaitRecording(ctx context.Context, mesh *localpg.Mesh) error {
	return localcluster.AwaitWithin(ctx, settleLimit, func(ctx context.Context) error {
		for _, s := range mesh.Nodes() {
			if active, err := localpg.Value[bool](ctx, s, "select healer_ddl.active()"); !active {
				return errors.Join(fmt.Errorf("%s records no schema changes", s.Name()), err)
			}
		}
		return nil
	})
}

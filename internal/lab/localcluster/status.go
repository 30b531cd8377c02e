package localcluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"healer/api"
	"healer/internal/lab/localpg"
)

// statusLimit limits one request to an agent, askEvery is the pause between two checks of Await.
const statusLimit, askEvery = 2 * time.Second, 50 * time.Millisecond

// Status asks a node's agent. Each request has a new connection, because agents are killed.
func (c *Cluster) Status(ctx context.Context, node string) (api.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, statusLimit)
	defer cancel()
	return api.FetchStatus(ctx, &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, c.Addr(node).API)
}

// Condition returns why a status is not the wanted one.
type Condition func(api.Status) error

// Reports returns nil if every agent runs, and its status meets the conditions.
func (c *Cluster) Reports(ctx context.Context, wanted ...Condition) error {
	for _, a := range c.Agents() {
		if err := a.Ended(); err != nil {
			return err
		}
		s, err := c.Status(ctx, a.node)
		for i := 0; err == nil && i < len(wanted); i++ {
			err = wanted[i](s)
		}
		if err != nil {
			return fmt.Errorf("the agent of %s: %w", a.node, err)
		}
	}
	return nil
}

// Healthy returns nil if every agent reports a healthy cluster that is ready for the loss of any node.
func (c *Cluster) Healthy(ctx context.Context) error {
	return c.Reports(ctx, In(api.Healthy), c.Protected)
}

// Recording returns nil if the event triggers record the schema changes of every node.
func Recording(ctx context.Context, mesh *localpg.Mesh) error {
	for _, s := range mesh.Nodes() {
		if active, err := localpg.Value[bool](ctx, s, "select healer_ddl.active()"); !active {
			return errors.Join(fmt.Errorf("%s records no schema changes yet; see its agent's log", s.Name()), err)
		}
	}
	return nil
}

// In is the condition that the cluster is in a state.
func In(state api.State) Condition {
	return func(s api.Status) error {
		if s.State != state {
			return fmt.Errorf("the cluster is %s: %v %v", s.State, s.Reasons, s.Refusals)
		}
		return nil
	}
}

// Protected is the condition that each node has a recovery slot for each other.
func (c *Cluster) Protected(s api.Status) error {
	if n := len(c.agents); s.RecoverySlots() != n*(n-1) {
		return fmt.Errorf("there are %d recovery slots of %d", s.RecoverySlots(), n*(n-1))
	}
	return nil
}

// Published is the condition that the stream has all events of the agent.
func Published(s api.Status) error {
	if !s.NATS.StreamReady || s.NATS.OutboxDepth > 0 {
		return fmt.Errorf("the stream is not ready, or lacks %d events", s.NATS.OutboxDepth)
	}
	return nil
}

// Await repeats cond until it returns nil. When ctx ends first, it returns cond's last error.
func Await(ctx context.Context, cond func(context.Context) error) error {
	tick := time.NewTicker(askEvery)
	defer tick.Stop()
	var last error
	for {
		err := cond(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil { // otherwise the error is only the timeout
			last = err
		}
		select {
		case <-ctx.Done():
			return errors.Join(last, context.Cause(ctx))
		case <-tick.C:
		}
	}
}

// AwaitWithin is Await with a time limit.
func AwaitWithin(ctx context.Context, limit time.Duration, cond func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not within %s", limit))
	defer cancel()
	return Await(ctx, cond)
}

package agent

import (
	"context"
	"sync/atomic"

	"healer/api"
	"healer/control"
	"healer/events"
	"healer/internal/agent/roledriver"
)

// apiSource is the agent as the API server sees it. It forwards each call to the current work, which a reload may
// replace.
type apiSource struct {
	working *atomic.Pointer[work]
	// The API serves /writable, /primary and switchovers only if its source has the methods of the driver.
	*roledriver.Driver
}

// Status implements api.Source.
func (s apiSource) Status(ctx context.Context) api.Status {
	return s.working.Load().status.Status(ctx)
}

// Recoveries implements api.RecoverySource.
func (s apiSource) Recoveries(ctx context.Context) ([]api.Run, error) {
	return s.working.Load().history.Recoveries(ctx)
}

// Repairs implements api.RepairSource.
func (s apiSource) Repairs(ctx context.Context, id string) api.Repairs {
	return s.working.Load().saved.Repairs(ctx, id)
}

// Plans implements api.PlanSource.
func (s apiSource) Plans(ctx context.Context, failed string) ([]api.Plan, error) {
	return s.working.Load().controller.Plans(ctx, failed)
}

// Maintenance implements api.Steering.
func (s apiSource) Maintenance(ctx context.Context, r api.MaintenanceRequest) (control.Entry, error) {
	return s.working.Load().controller.Maintenance(ctx, r)
}

// Steer implements api.Steering.
func (s apiSource) Steer(ctx context.Context, verb api.Verb, r api.SteerRequest) (control.Entry, string, error) {
	return s.working.Load().controller.Steer(ctx, verb, r)
}

// eventSource gives the API its streams of events from the bus.
type eventSource struct{ bus events.Subscriber }

// Events implements api.EventSource. Each reader gets its own subscription, which blocks until the reader takes the
// next event.
func (s eventSource) Events(ctx context.Context, f events.Filter) (<-chan events.Event, error) {
	out := make(chan events.Event)
	stop, err := s.bus.Subscribe(ctx, f, func(e events.Event) {
		select {
		case out <- e:
		case <-ctx.Done():
		}
	})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() {
		stop()
		close(out)
	})
	return out, nil
}

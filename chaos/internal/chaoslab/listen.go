package chaoslab

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"healer/api"
	"healer/events"
	"healer/events/natsbus"
	"healer/internal/lab/localcluster"
)

// listen connects to every agent's NATS server: when one is killed, events still arrive
// from the others.
func (l *Lab) listen(ctx context.Context) error {
	for _, n := range l.Names() {
		bus, err := natsbus.Dial(l.life, natsbus.DialOptions{ //nolint:contextcheck // it lives as long as the lab
			Cluster: Cluster, Name: "healer chaos", URLs: []string{"nats://" + l.cluster.Addr(n).NATS}, Fixed: true,
		})
		if err != nil {
			return err
		}
		l.buses[n] = bus
	}
	return ctx.Err()
}

// Follow calls handle once with each new event of these kinds, until stop is called.
func (l *Lab) Follow(kinds string, handle func(events.Event)) (stop func(), err error) {
	var mu sync.Mutex
	seen := map[string]bool{}
	var stops []func()
	stop = func() {
		for _, s := range stops {
			s()
		}
	}
	for _, b := range l.buses {
		s, err := b.Subscribe(l.life, events.Filter{Kinds: kinds}, func(e events.Event) {
			mu.Lock()
			first := !seen[e.ID]
			seen[e.ID] = true
			mu.Unlock()
			if first {
				handle(e)
			}
		})
		if err != nil {
			stop()
			return nil, err
		}
		stops = append(stops, s)
	}
	return stop, nil
}

// Past returns all events of the stream in order, journal entries included.
func (l *Lab) Past(ctx context.Context) ([]events.Event, error) {
	var errs []error
	for _, n := range l.Names() {
		if !l.buses[n].Connected() {
			continue
		}
		var all []events.Event
		err := l.buses[n].Past(ctx, events.Filter{Kinds: ">", From: events.FromStart(), InOrder: true}, func(e events.Event) error {
			all = append(all, e)
			return nil
		})
		if err == nil {
			return all, nil
		}
		errs = append(errs, err)
	}
	return nil, fmt.Errorf("the stream of events cannot be read: %w", errors.Join(errs...))
}

// Healthy returns nil when every agent runs, reports a healthy cluster with a recovery
// slot on each node for each other one, and has no unpublished events.
func (l *Lab) Healthy(ctx context.Context) error {
	if err := l.cluster.Reports(ctx, localcluster.In(api.Healthy), l.cluster.Protected, localcluster.Published); err != nil {
		return err
	}
	for node, bus := range l.buses {
		if !bus.Connected() {
			return fmt.Errorf("the NATS server of %s does not answer", node)
		}
	}
	return nil
}

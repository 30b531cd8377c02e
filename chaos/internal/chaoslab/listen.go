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
	var seen sync.Map
	var stops []func()
	stop = func() {
		for _, s := range stops {
			s()
		}
	}
	for _, b := range l.buses {
		s, err := b.Subscribe(l.life, events.Filter{Kinds: kinds}, func(e events.Event) {
			if _, again := seen.LoadOrStore(e.ID, true); !again {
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

// askBuses asks the connected NATS servers in turn, until one answers.
func (l *Lab) askBuses(what string, ask func(*natsbus.Client) error) error {
	errs := []error{errors.New(what + " cannot be read")}
	for _, n := range l.Names() {
		if !l.buses[n].Connected() {
			continue
		}
		err := ask(l.buses[n])
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Past returns all events of the stream in order, journal entries included.
func (l *Lab) Past(ctx context.Context) (all []events.Event, _ error) {
	err := l.askBuses("the stream of events", func(b *natsbus.Client) error {
		all = nil
		return b.Past(ctx, events.Filter{Kinds: ">", From: events.FromStart(), InOrder: true}, func(e events.Event) error {
			all = append(all, e)
			return nil
		})
	})
	return all, err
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

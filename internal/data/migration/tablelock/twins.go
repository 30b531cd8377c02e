package tablelock

import (
	"context"
	"errors"
	"maps"
	"slices"

	"healer/internal/concurrent/parallel"
)

// awaitTwins answers a request for the turn, once no other node runs the same migration, and one that it has run has
// arrived. Each twin shows itself before it looks for the others, so of two at least one sees the other. A node that
// does not answer is passed over, so that a harmless migration needs no working links.
func (m *migration) awaitTwins(ctx context.Context) error {
	m.say("slow " + m.origin.name)
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(m.Servers)), func(name string) bool { return name == m.origin.name })
	m.join(ctx, slices.DeleteFunc(slices.Clone(names), func(name string) bool { return m.nodes[name] != nil }))
	for {
		twins := m.twins(ctx, names)
		running := slices.Index(twins, "running")
		switch {
		case running >= 0 && names[running] < m.origin.name:
			m.say("rival " + names[running]) // the migration steps back, and asks again
		case running >= 0:
			m.say("twin " + names[running])
		case slices.Contains(twins, "ran"):
			if err := m.awaitArrival(ctx); !errors.Is(err, errAgain) {
				return err
			}
		default:
			m.say("held")
			return nil
		}
		if err := m.look(ctx); err != nil {
			return err
		}
		if !m.wants(m.request) {
			return errWithdrawn
		}
	}
}

// twins returns the result of healer_ddl.twin for each of the nodes; "" if it has none, or cannot tell.
func (m *migration) twins(ctx context.Context, names []string) []string {
	twins := make([]string, len(names))
	errs := parallel.Errors(names, func(i int, name string) error {
		if m.nodes[name] == nil {
			return nil
		}
		return m.nodes[name].ask(ctx, &twins[i], "SELECT healer_ddl.twin($1, $2)", m.asked.Attempt, m.asked.Login)
	})
	if err := errors.Join(errs...); err != nil {
		m.Log.Debug("cannot look for a migration's twins on all nodes", "error", err)
	}
	return twins
}

// awaitArrival grants the turn when the links are drained.
func (m *migration) awaitArrival(ctx context.Context) error {
	m.steers = true
	peers, err := m.gather(ctx)
	if err == nil {
		err = turn{migration: m, peers: peers}.drain(ctx)
	}
	if err == nil {
		m.say("held ran")
	}
	return err
}

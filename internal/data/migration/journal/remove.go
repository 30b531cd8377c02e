package journal

import (
	"context"
	"slices"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/postgres"
	"healer/topology"
)

// Stop turns recording off, and waits until the transactions that have written a record have ended. It reports whether any node
// publishes the journal.
func (m Mesh) Stop(ctx context.Context) (published bool, _ error) {
	m.Settings = Settings{}
	if _, err := m.Connect(ctx); err != nil {
		return false, err
	}
	nodes, states, err := m.read(ctx)
	if err != nil {
		return false, err
	}
	published = slices.ContainsFunc(states, func(s State) bool { return len(s.Publications) > 0 })
	return published, parallel.Each(nodes, func(i int, n topology.NodeState) error {
		if len(states[i].Subscriptions) == 0 {
			return nil // it has recorded nothing
		}
		return run(ctx, m.Servers[n.Name], []call{{sql: "LOCK healer_ddl.journal IN SHARE MODE"}})
	})
}

// Remove drops the journal's objects on a node, and returns its subscriptions to their original owners. A record that arrives
// afterwards would stop its link permanently. So call Stop first, and wait until all links have delivered what was committed
// before that.
func Remove(ctx context.Context, s *postgres.Server) error {
	state, err := Read(ctx, s)
	if err != nil || !state.Installed() && len(state.Damage) == 0 {
		return err
	}
	const lockNotAvailable, patience = "55P03", 30 * time.Second
	for began := time.Now(); ; {
		err := run(ctx, s, []call{{sql: "SELECT healer_ddl.uninstall()"}})
		if !postgres.Is(err, lockNotAvailable) || time.Since(began) > patience {
			return err
		}
		if err := postgres.Pause(ctx, time.Second/2); err != nil { // for the clients that have queued meanwhile
			return err
		}
	}
}

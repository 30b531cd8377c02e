package tablelock

import (
	"context"
	"errors"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/postgres"
)

// grantTurn answers a request for the turn.
func (m *migration) grantTurn(ctx context.Context) error {
	m.say("slow " + m.origin.name)
	for {
		if err := m.awaitTwins(ctx); !errors.Is(err, errAgain) {
			return err
		}
		if err := m.rest(ctx); err != nil {
			return err
		}
	}
}

// awaitTwins waits until no other node runs the same migration, and one that it has run has arrived. Each twin shows
// itself before it looks for the others, so of two at least one sees the other. Without a twin no link has to work.
func (m *migration) awaitTwins(ctx context.Context) error {
	peers, err := m.gather(ctx)
	if err != nil {
		return err
	}
	t := turn{migration: m, peers: peers}
	twins := make([]string, len(peers))
	err = t.await(ctx, func() string { return t.findTwins(ctx, twins) })
	if err != nil {
		return err
	}
	if !slices.Contains(twins, "ran") {
		m.say("held")
		return nil
	}
	m.steers = true
	if err := t.drain(ctx); err != nil {
		return err
	}
	m.say("held ran")
	return nil
}

// findTwins reads the result of healer_ddl.twin for each peer, and says why the migration has to wait.
func (t turn) findTwins(ctx context.Context, twins []string) (obstacle string) {
	clear(twins)
	errs := parallel.Errors(t.peers, func(i int, n *node) error {
		return n.ask(ctx, &twins[i], "SELECT healer_ddl.twin($1, $2)", t.asked.Attempt, t.asked.Login)
	})
	for i, n := range t.peers {
		switch {
		case postgres.Is(errs[i], undefinedFunction):
			// The triggers of an earlier release take no turns.
		case errs[i] != nil:
			t.Log.Debug("cannot look for a migration's twins", "node", n.name, "error", errs[i])
			t.drop(n)
			return "down " + n.name
		case twins[i] == "running" && n.name < t.origin.name:
			return "rival " + n.name // the migration steps back, and asks again
		case twins[i] == "running":
			return "twin " + n.name
		}
	}
	return ""
}

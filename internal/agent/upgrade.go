package agent

import (
	"context"
	"slices"
	"time"
)

const (
	// swapLimit is the timeout for converting the node's slots from persistent to temporary, or back.
	swapLimit = 2 * time.Minute
	// upgradableWithin is how long the maintenance command waits for that conversion before it answers.
	upgradableWithin = 2 * time.Second
)

// keepUpgradable makes Healer's slots on this node temporary during its maintenance, and persistent again afterwards. Temporary
// slots still serve recoveries while the server runs, but disappear when it stops, so they do not block pg_upgrade.
func (l *localNode) keepUpgradable(ctx context.Context) {
	temporary, failed := false, false
	for {
		newer, w := l.observer.view.newer(), l.observer.last()
		limited, cancel := context.WithTimeout(ctx, swapLimit)
		var err error
		switch {
		case w.MayUpgrade(l.node):
			temporary, err = true, l.makeTemporary(limited)
		case temporary && !slices.Contains(w.Orders.Policy.Maintenance, l.node):
			temporary, err = false, l.servers[l.node].MakePersistent(limited)
		}
		cancel()
		if err != nil && !failed && ctx.Err() == nil {
			l.log.Warn("cannot switch Healer's replication slots between temporary and persistent for the maintenance; missing slots will be recreated",
				"node", l.node, "error", err)
		}
		failed = err != nil
		select {
		case <-ctx.Done():
			return
		case <-newer:
		}
	}
}

func (l *localNode) makeTemporary(ctx context.Context) error {
	names, err := l.engine.UpgradeBlockers(ctx, l.node)
	for _, name := range names {
		if err := l.servers[l.node].MakeTemporary(ctx, name); err != nil {
			return err
		}
		l.log.Info("replication slot is temporary until the maintenance ends, so that it does not block pg_upgrade", "node", l.node, "slot", name)
	}
	return err
}

package agent

import (
	"context"
	"slices"
	"time"
)

const (
	// swapLimit bounds one change of the node's slots between persistent and temporary.
	swapLimit = 2 * time.Minute
	// upgradableWithin is how long the answer to an order of maintenance waits for that change.
	upgradableWithin = 2 * time.Second
)

// keepUpgradable keeps Healer's slots on this node temporary during its maintenance, until ctx ends. They serve
// recoveries as long as the server runs, and are not in the way of pg_upgrade once it is stopped.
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
			l.log.Warn("cannot change the slots for the maintenance; those that are gone are made again", "node", l.node, "error", err)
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
		l.log.Info("slot is temporary until the maintenance ends", "node", l.node, "slot", name)
	}
	return err
}

package upkeep

import (
	"context"
	"log/slog"
	"slices"

	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
)

// Upgradable makes Healer's slots on a node temporary during its maintenance, and persistent again afterwards.
// Temporary slots still serve recoveries while the server runs, but disappear when it stops, so they do not block
// pg_upgrade. The keeper recreates a slot that is lost on the way.
type Upgradable struct {
	Node   string
	Server *postgres.Server
	Engine *engine.Engine
	Log    *slog.Logger

	temporary bool
}

// Keep converts the slots if that is due.
func (u *Upgradable) Keep(ctx context.Context, w planner.World) error {
	switch {
	case w.MayUpgrade(u.Node):
		u.temporary = true
		return u.makeTemporary(ctx)
	case u.temporary && !slices.Contains(w.Orders.Policy.Maintenance, u.Node):
		u.temporary = false
		return u.Server.MakePersistent(ctx)
	}
	return nil
}

func (u *Upgradable) makeTemporary(ctx context.Context) error {
	names, err := u.Engine.UpgradeBlockers(ctx, u.Node)
	for _, name := range names {
		if err := u.Server.MakeTemporary(ctx, name); err != nil {
			return err
		}
		u.Log.Info("replication slot is temporary until the maintenance ends, so that it does not block pg_upgrade",
			"node", u.Node, "slot", name)
	}
	return err
}

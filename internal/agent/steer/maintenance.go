package steer

import (
	"context"
	"slices"
	"time"

	"healer/api"
	"healer/control"
	"healer/internal/agent/orders"
	"healer/internal/agent/schedule"
	"healer/internal/codes"
	"healer/postgres"
)

// maxMaintenance is the longest maintenance allowed. There is a limit because the loss of a node is not healed during
// its maintenance.
const maxMaintenance = 7 * 24 * time.Hour

// upgradableWithin is how long the command waits for the slots to become temporary.
const upgradableWithin = 2 * time.Second

// Maintenance implements api.Steering.
func (c *Controller) Maintenance(ctx context.Context, r api.MaintenanceRequest) (control.Entry, error) {
	now := time.Now()
	length := time.Duration(r.For)
	switch {
	case !slices.Contains(c.Config.Names(), r.Node):
		return control.Entry{}, orders.UnknownNode(c.Config, r.Node)
	case r.End && length != 0:
		return control.Entry{}, codes.New("bad_request").Remedy("give only one of them").
			Errorf("`for` and `end` cannot be used together")
	case !r.End && (length < time.Second || length > maxMaintenance):
		return control.Entry{}, codes.New("bad_request").Remedyf("give a duration between 1s and %s", maxMaintenance).
			Errorf("maintenance duration %s is out of range", length)
	}
	e := control.Entry{Kind: control.Maintenance, Subject: r.Node, By: r.By, Reason: r.Reason, Ended: r.End}
	if _, on := c.Control.Get(e.Kind, e.Subject, now); r.End && !on {
		return control.Entry{}, codes.New("not_in_maintenance").Errorf("node %s is not under maintenance", r.Node)
	}
	if !r.End {
		e.Until = now.Add(length).UTC()
	}
	if r.DryRun {
		e.At = now.UTC()
		return e, nil
	}
	if !r.End && c.Role.Primary() == r.Node && !c.Role.SchemaReplicated(ctx, r.Node, schedule.Handover) {
		return control.Entry{}, codes.New("successor_behind").
			Remedy("try again when `healer status` no longer shows the schema change").
			Errorf("cannot start maintenance on the primary %s: "+
				"one of its schema changes is still being replicated to the other nodes", r.Node)
	}
	set, err := c.Control.Set(e, now)
	if err != nil {
		return control.Entry{}, notSaved(err)
	}
	if !r.End {
		c.Role.AwaitMoved(ctx, r.Node)
	}
	c.awaitUpgradable(ctx, r.Node)
	return set, nil
}

// awaitUpgradable waits briefly for the node's agent to make its slots temporary, as pg_upgrade requires. A script may
// stop the server as soon as the maintenance command returns.
func (c *Controller) awaitUpgradable(ctx context.Context, node string) {
	ctx, cancel := context.WithTimeout(ctx, upgradableWithin)
	defer cancel()
	for c.Snapshot().MayUpgrade(node) {
		names, _ := c.Engine.UpgradeBlockers(ctx, node)
		if len(names) == 0 || postgres.Pause(ctx, 20*time.Millisecond) != nil {
			return
		}
	}
}

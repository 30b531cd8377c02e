// Package steer handles operators' commands.
package steer

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"time"

	"healer/config"
	"healer/control"
	"healer/detector/gossip"
	"healer/internal/agent/history"
	"healer/internal/agent/memory"
	"healer/internal/agent/observe"
	"healer/internal/agent/orders"
	"healer/internal/agent/publish"
	"healer/internal/agent/reconcile"
	"healer/internal/agent/roledriver"
	"healer/internal/agent/schedule"
	"healer/internal/codes"
	"healer/internal/concurrent/beat"
	"healer/internal/data/repair/repairs"
	"healer/planner"
	"healer/postgres/engine"
)

// Controller receives operators' commands, stores them as orders, shares those with the other agents, and applies them.
type Controller struct {
	Config    *config.Config
	Engine    *engine.Engine
	Control   *control.Store
	Gossip    *gossip.Gossip
	Orders    *orders.Orders
	Memory    *memory.Memory
	View      *observe.View
	Snapshot  func() planner.World
	Table     *schedule.Table
	Passes    *observe.Passes
	Reporter  *publish.Reporter
	History   *history.History
	Repairs   *repairs.Gate
	Log       *slog.Logger
	Scheduler *reconcile.Scheduler
	Role      *roledriver.Driver
	// RetryRepairs has the rows that differ compared again, because their repair may now be allowed.
	RetryRepairs func()
}

// ApplyOrders stores operators' orders, sends them to the other agents and acts on them.
func (c *Controller) ApplyOrders(ctx context.Context) {
	checked := time.Now()
	for {
		if err := c.Repairs.TakeApprovals(); err != nil {
			c.Log.Warn("cannot read a repair approval from the data directory", "error", err)
		}
		if changes := c.Control.Changes(); len(changes) > 0 {
			c.Gossip.SendControl(changes)
			for _, e := range changes {
				c.applyOrder(e)
				c.Reporter.Order(e)
			}
			c.Passes.Now()
		}
		checked = c.publishExpired(checked)
		if err := c.Control.Save(time.Now()); err != nil {
			c.Log.Warn("cannot save operators' commands (pause, approval, maintenance) in the data directory",
				"error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-c.Control.Wake():
		case <-beat.Next():
		}
	}
}

// applyOrder does what a new order requires immediately. All other effects follow when the planner next reads the
// orders.
func (c *Controller) applyOrder(e control.Entry) {
	switch {
	case e.Kind == control.Cancellation && !e.Ended:
		c.Table.Cancel(control.PlanOf(e.Subject).Node)
	case e.Kind == control.Acknowledgement:
		c.Scheduler.Acknowledge(control.PlanOf(e.Subject).Node)
	case e.Kind == control.RepairApproval && !e.Ended:
		c.Scheduler.Retry()
		c.RetryRepairs()
	case e.Kind == control.QuorumWaiver: // even an ended waiver, which this agent may have missed while it was down
		c.Memory.WaiveQuorums()
	case (e.Kind == control.Pause || e.Kind == control.Maintenance) && e.Ended:
		c.RetryRepairs()
	}
}

// publishExpired publishes the pauses and waivers that have expired since the last call.
func (c *Controller) publishExpired(since time.Time) time.Time {
	now := time.Now()
	for _, e := range c.Control.Entries() {
		if e.Ended || !e.Until.After(since) || e.Until.After(now) {
			continue
		}
		c.RetryRepairs()
		if e.Kind == control.Pause || e.Kind == control.QuorumWaiver {
			c.Reporter.Expired(e)
			c.Passes.Now()
		}
	}
	return now
}

// notSaved is the Fault for a command that the agent could not store. The error of an invalid command contains its own
// remedy.
func notSaved(err error) error {
	hint := "correct the request"
	if _, ofFile := errors.AsType[*fs.PathError](err); ofFile {
		hint = "check that the agent can write to its data directory"
	}
	return codes.New("not_saved").Remedy(hint).Errorf("%w", err)
}

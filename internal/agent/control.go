package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/control"
	"healer/detector/gossip"
	"healer/events"
	"healer/internal/agent/schedule"
	"healer/internal/concurrent/beat"
	"healer/internal/data/repair/repairs"
	"healer/internal/primary/ladder"
	"healer/postgres"
	"healer/topology"
)

// maxMaintenance is the longest maintenance allowed. There is a limit because the loss of a node is not healed during its
// maintenance.
const maxMaintenance = 7 * 24 * time.Hour

// controller receives operators' commands, stores them as orders, shares those with the other agents, and applies them.
type controller struct {
	*env
	control   *control.Store
	gossip    *gossip.Gossip
	orders    *orders
	observer  *observer
	table     *schedule.Table
	scheduler *scheduler
	passes    *passes
	reporter  *reporter
	history   *history
	repairs   *repairs.Gate
	comparer  *comparer
	role      *roleDriver
}

// applyOrders stores operators' orders, sends them to the other agents and acts on them.
func (c *controller) applyOrders(ctx context.Context) {
	checked := time.Now()
	for {
		if err := c.repairs.TakeApprovals(); err != nil {
			c.log.Warn("cannot read a repair approval from the data directory", "error", err)
		}
		if changes := c.control.Changes(); len(changes) > 0 {
			c.gossip.SendControl(changes)
			for _, e := range changes {
				c.applyOrder(e)
				c.reporter.publishOrder(e)
			}
			c.passes.now()
		}
		checked = c.publishExpired(checked)
		if err := c.control.Save(time.Now()); err != nil {
			c.log.Warn("cannot save operators' commands (pause, approval, maintenance) in the data directory", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-c.control.Wake():
		case <-beat.Next():
		}
	}
}

// applyOrder does what a new order requires immediately. All other effects follow when the planner next reads the orders.
func (c *controller) applyOrder(e control.Entry) {
	switch {
	case e.Kind == control.Cancellation && !e.Ended:
		c.table.Cancel(control.PlanOf(e.Subject).Node)
	case e.Kind == control.Acknowledgement:
		c.table.Acknowledge(control.PlanOf(e.Subject).Node)
		c.scheduler.retryNow.Store(true)
		c.table.RetrySchemas()
		c.scheduler.followers.with((*ladder.Ladder).Retry)
	case e.Kind == control.RepairApproval && !e.Ended:
		c.scheduler.retryNow.Store(true)
		c.table.RetrySchemas()
		c.comparer.retryRepairs()
	case e.Kind == control.QuorumWaiver: // even an ended waiver, which this agent may have missed while it was down
		c.observer.memory.waiveQuorums()
	case (e.Kind == control.Pause || e.Kind == control.Maintenance) && e.Ended:
		c.comparer.retryRepairs()
	}
}

// publishExpired publishes the pauses and waivers that have expired since the last call.
func (c *controller) publishExpired(since time.Time) time.Time {
	now := time.Now()
	for _, e := range c.control.Entries() {
		if e.Ended || !e.Until.After(since) || e.Until.After(now) {
			continue
		}
		c.comparer.retryRepairs()
		if e.Kind == control.Pause || e.Kind == control.QuorumWaiver {
			c.reporter.report(events.Fact{
				Cluster: c.cfg.Cluster, Kind: orderEvent(e.Kind, true), Node: e.Subject,
				Detail: []string{e.At.Format(time.RFC3339Nano), "expired"},
			}, orderData(e))
			c.passes.now()
		}
	}
	return now
}

// Maintenance implements api.Steering.
func (c *controller) Maintenance(ctx context.Context, r api.MaintenanceRequest) (control.Entry, error) {
	now, length := time.Now(), time.Duration(r.For)
	switch {
	case !slices.Contains(c.cfg.Names(), r.Node):
		return control.Entry{}, commandFault("node_unknown", fmt.Sprintf("name one of %s", strings.Join(c.cfg.Names(), ", ")),
			"node %q is not in the configuration file of cluster %s", r.Node, c.cfg.Cluster)
	case r.End && length != 0:
		return control.Entry{}, commandFault("bad_request", "give only one of them", "`for` and `end` cannot be used together")
	case !r.End && (length < time.Second || length > maxMaintenance):
		return control.Entry{}, commandFault("bad_request", fmt.Sprintf("give a duration between 1s and %s", maxMaintenance),
			"maintenance duration %s is out of range", length)
	}
	e := control.Entry{Kind: control.Maintenance, Subject: r.Node, By: r.By, Reason: r.Reason, Ended: r.End}
	if _, on := c.control.Get(e.Kind, e.Subject, now); r.End && !on {
		return control.Entry{}, commandFault("not_in_maintenance", "`healer status` shows which nodes are under maintenance",
			"node %s is not under maintenance", r.Node)
	}
	if !r.End {
		e.Until = now.Add(length).UTC()
	}
	if r.DryRun {
		e.At = now.UTC()
		return e, nil
	}
	if !r.End && c.role.member.View().Node == r.Node && !c.role.schemaReplicated(ctx, r.Node, schedule.Handover) {
		return control.Entry{}, commandFault("successor_behind", "try again when `healer status` no longer shows the schema change",
			"cannot start maintenance on the primary %s: one of its schema changes is still being replicated to the other nodes", r.Node)
	}
	set, err := c.control.Set(e, now)
	if err != nil {
		return control.Entry{}, notSaved(err)
	}
	if !r.End {
		c.role.awaitMoved(ctx, r.Node)
	}
	c.awaitUpgradable(ctx, r.Node)
	return set, nil
}

// commandFault returns the error with which an operator's command is rejected.
func commandFault(code, hint, format string, args ...any) error {
	return &topology.Fault{Class: topology.Permanent, Code: code, Hint: hint, Err: fmt.Errorf(format, args...)}
}

// awaitUpgradable waits briefly for the node's agent to make its slots temporary, as pg_upgrade requires. A script may stop the
// server as soon as the maintenance command returns.
func (c *controller) awaitUpgradable(ctx context.Context, node string) {
	ctx, cancel := context.WithTimeout(ctx, upgradableWithin)
	defer cancel()
	for c.observer.last().MayUpgrade(node) {
		if names, _ := c.engine.UpgradeBlockers(ctx, node); len(names) == 0 || postgres.Pause(ctx, 20*time.Millisecond) != nil {
			return
		}
	}
}

// notSaved is the Fault for a command that the agent could not store. The error of an invalid command contains its own remedy.
func notSaved(err error) error {
	hint := "correct the request"
	if _, ofFile := errors.AsType[*fs.PathError](err); ofFile {
		hint = "check that the agent can write to its data directory"
	}
	return commandFault("not_saved", hint, "%w", err)
}

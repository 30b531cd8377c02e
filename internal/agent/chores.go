package agent

import (
	"cmp"
	"context"
	"sync"
	"time"

	"healer/internal/data/compare/lineage"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/server/access"
	"healer/internal/workflow/missed"
	"healer/planner"
	"healer/postgres"
)

// alterAgainAfter is the pause after a subscription could not be altered.
const alterAgainAfter = time.Minute

// chores does the small tasks that the planner asks for in addition to plans.
type chores struct {
	*env
	memory   *memory
	passes   *passes
	reporter *reporter
	repairs  *repairs.Gate
	slots    *slotGuard
	// checking has the nodes that are being checked for lost transactions, and marking the backlogs whose start LSN is being
	// recorded on a server. altering has the subscriptions that are being altered. They keep the same task from being started twice.
	checking, marking, altering sync.Map
}

// do carries out the chores of a decision. If one fails, the planner asks for it again in the next pass of the reconcile loop.
func (c *chores) do(ctx context.Context, w planner.World, d planner.Decision) {
	c.slots.do(ctx, w, d.Chores)
	for _, r := range d.Chores.Resume {
		c.resumeHalted(ctx, w, r, d.Notes.Resumes)
	}
	for _, name := range d.Chores.StopStreaming {
		c.background.Go(func() { c.stopStreaming(ctx, name) })
	}
	for _, crash := range d.Chores.Crashes {
		c.noteCrash(ctx, crash)
	}
	for _, backlog := range d.Chores.Backlogs {
		c.background.Go(func() { c.markBacklog(ctx, backlog) }) // in the background, so that it delays no recovery
	}
	for _, check := range d.Chores.Checks {
		c.checkLostTransactions(ctx, check, w.Lost())
	}
	for _, node := range d.Chores.Upgraded {
		if err := c.engine.AcceptUpgrade(ctx, w.Observation, node); err != nil {
			c.log.Warn("cannot accept a server after pg_upgrade; will retry", "node", node, "error", err)
			continue
		}
		c.log.Info("accepted a server after pg_upgrade; its rows will be compared when the maintenance ends", "node", node)
		c.passes.now()
	}
	for _, node := range d.Chores.Proven {
		if err := c.engine.MarkProven(ctx, node, w.Memory[node].Proof.Of); err != nil {
			c.log.Warn("cannot record that a promoted node has passed the check for lost transactions; will retry", "node", node, "error", err)
		}
	}
}

// markBacklog records on a provider the LSN from which a subscriber that is absent or lagging has not confirmed its WAL.
func (c *chores) markBacklog(ctx context.Context, of planner.Backlog) {
	if _, busy := c.marking.LoadOrStore(of.On+" "+of.Node, true); busy {
		return
	}
	defer c.marking.Delete(of.On + " " + of.Node)
	owe := c.engine.OweBacklog
	if of.Delayed {
		owe = c.engine.OweDelayed
	}
	if err := owe(ctx, of.On, of.Node, of.From); err != nil && ctx.Err() == nil {
		c.log.Warn("cannot record that a node is down or lagging, so that its rows are compared later; will retry", "node", of.Node, "on", of.On, "error", err)
	}
}

// stopStreaming sets streaming = off on a subscription of this node, whose apply worker then restarts.
func (c *chores) stopStreaming(ctx context.Context, subscription string) {
	if _, busy := c.altering.LoadOrStore(subscription, true); busy {
		return
	}
	defer c.altering.Delete(subscription)
	err := access.StopStreaming(ctx, c.servers[c.node], subscription)
	switch {
	case err == nil:
		c.log.Info("set streaming = off, because PostgreSQL can stream rows that were rolled back", "subscription", subscription)
		c.passes.now()
	case ctx.Err() == nil:
		c.log.Warn("cannot set streaming = off; will retry", "subscription", subscription, "error", err)
		_ = postgres.Pause(ctx, alterAgainAfter) // it fails only when the agent stops
	}
}

// resumeHalted enables a subscription of this node that the replication extension has disabled after an error.
func (c *chores) resumeHalted(ctx context.Context, w planner.World, r planner.Resumption, tried planner.Attempts) {
	tried.Failed(r.Tried(), false, w.Now) // counts as failed until the subscription advances
	var res missed.Result
	var err error
	if r.Bring {
		repair := c.repairs.Begin(repairs.Purpose{Work: permit.Unblock, Node: c.node})
		supplier := missed.Supplier{Engine: c.engine, Servers: c.servers, Seen: w.Observation, Repair: repair, Log: c.log}
		res, err = supplier.Resume(ctx, c.node, r.Subscription)
	} else {
		res.Enabled, err = c.engine.Resume(ctx, c.node, r.Subscription.Name)
	}
	if res.Supplied {
		tried.Failed(r.Brought(), false, w.Now)
	}
	if err != nil || res.Enabled {
		c.log.Warn("re-enabling a subscription that the replication extension disabled after an error",
			"node", c.node, "subscription", r.Subscription.Name, "at", r.Subscription.Progress, "error", err)
	}
}

// noteCrash handles a crash after which a subscriber receives transactions a second time. It records on the server, if needed,
// that the node's rows must be compared, and only then remembers the crash as handled.
func (c *chores) noteCrash(ctx context.Context, crash planner.Crash) {
	if provider := crash.Subscription.Provider; crash.Mark {
		if err := c.engine.Owe(ctx, provider, crash.Node, crash.Node); err != nil {
			c.log.Warn("cannot record that the rows of a crashed server must be compared; will retry", "node", crash.Node, "on", provider, "error", err)
			return
		}
		c.log.Warn("a server has crashed and is receiving some transactions a second time; all its rows will be compared", "node", crash.Node, "from", provider)
		c.passes.now()
	}
	c.memory.learnCrash(crash)
}

// checkLostTransactions starts checking whether a node has lost transactions, unless such a check is running. The check may
// have to read WAL, so it runs in the background where it delays no recovery.
func (c *chores) checkLostTransactions(ctx context.Context, check planner.Check, lost []string) {
	if _, busy := c.checking.LoadOrStore(check.Node, true); busy {
		return
	}
	c.background.Go(func() {
		defer c.checking.Delete(check.Node)
		began := time.Now()
		proof, err := lineage.Mesh{Engine: c.engine, Servers: c.servers}.Prove(ctx, check, lost)
		if err != nil {
			c.log.Debug("a node could not be checked for lost transactions", "node", check.Node, "error", err)
			return
		}
		c.log.Info("a node was checked for lost transactions", "node", check.Node, "timeline", check.Of.Timeline,
			"found", cmp.Or(proof.Lacks, "none"), "not_asked", proof.Unasked, "took", time.Since(began))
		c.memory.learnProof(check.Node, proof)
		c.passes.now()
	})
}

package agent

import (
	"cmp"
	"context"
	"sync"
	"time"

	"healer/internal/data/compare/lineage"
	"healer/internal/data/repair/repairs"
	"healer/planner"
)

// chores does the small things that a pass decides beside plans.
type chores struct {
	*env
	memory   *memory
	passes   *passes
	reporter *reporter
	repairs  *repairs.Gate
	slots    *slotGuard
	// proving has the nodes whose check is under way, marking the backlogs that are being marked.
	proving, marking sync.Map
}

// do does what was decided beside plans. What fails is decided again at the next pass.
func (c *chores) do(ctx context.Context, w planner.World, d planner.Decision) {
	c.slots.do(ctx, w, d.Chores)
	for _, r := range d.Chores.Resume {
		c.resumeHalted(ctx, w, r, d.Notes.Resumes)
	}
	for _, crash := range d.Chores.Crashes {
		c.noteCrash(ctx, crash)
	}
	for _, backlog := range d.Chores.Backlogs {
		c.background.Go(func() { c.markBacklog(ctx, backlog) }) // no fence waits for it
	}
	for _, check := range d.Chores.Checks {
		c.prove(ctx, check, w.Lost())
	}
	for _, node := range d.Chores.Upgraded {
		if err := c.engine.AcceptUpgrade(ctx, w.Observation, node); err != nil {
			c.log.Warn("cannot accept an upgraded server: tried again at the next pass", "node", node, "error", err)
			continue
		}
		c.log.Info("a server is accepted after pg_upgrade: its rows are compared when the maintenance has ended", "node", node)
		c.passes.now()
	}
	for _, node := range d.Chores.Proven {
		if err := c.engine.MarkProven(ctx, node, w.Memory[node].Proof.Of); err != nil {
			c.log.Warn("cannot mark a promoted node as checked: tried again at the next pass", "node", node, "error", err)
		}
	}
}

// markBacklog notes on a node where its backlog for another begins.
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
		c.log.Warn("cannot mark that a node is away or behind: tried again at the next pass", "node", of.Node, "on", of.On, "error", err)
	}
}

// resumeHalted enables a subscription of this node.
func (c *chores) resumeHalted(ctx context.Context, w planner.World, r planner.Resumption, tried planner.Attempts) {
	tried.Failed(r.Tried(), false, w.Now) // until it makes progress
	var done bool
	var err error
	if r.Bring {
		done, err = c.resumeMissed(ctx, w, r, tried)
	} else {
		done, err = c.engine.Resume(ctx, c.node, r.Subscription.Name)
	}
	if err != nil || done {
		c.log.Warn("a subscription that the extension had disabled at an error is enabled again",
			"node", c.node, "subscription", r.Subscription.Name, "at", r.Subscription.Progress, "error", err)
	}
}

// noteCrash remembers a crash once its comparison is marked.
func (c *chores) noteCrash(ctx context.Context, crash planner.Crash) {
	if provider := crash.Subscription.Provider; crash.Mark {
		if err := c.engine.Owe(ctx, provider, crash.Node, crash.Node); err != nil {
			c.log.Warn("cannot mark that rows are to be compared: tried again at the next pass", "node", crash.Node, "on", provider, "error", err)
			return
		}
		c.log.Warn("a server has crashed, and gets transactions again: all rows are compared", "node", crash.Node, "from", provider)
		c.passes.now()
	}
	c.memory.learnCrash(crash)
}

// prove begins a check, unless one of the node is under way. It may read logs, for which no recovery has to wait.
func (c *chores) prove(ctx context.Context, check planner.Check, lost []string) {
	if _, busy := c.proving.LoadOrStore(check.Node, true); busy {
		return
	}
	c.background.Go(func() {
		defer c.proving.Delete(check.Node)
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

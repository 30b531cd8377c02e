package agent

import (
	"cmp"
	"context"
	"time"

	"healer/events"
	"healer/internal/data/lineage"
	"healer/planner"
	"healer/topology"
)

// doChores does what was decided beside plans. What fails is decided again at the next pass.
func (a *Agent) doChores(ctx context.Context, w planner.World, c planner.Chores) {
	own, _ := w.Observation.Node(a.node)
	for _, r := range c.GiveUp {
		if err := a.giveUp(ctx, own, r); err != nil {
			a.log.Warn("cannot release a slot: tried again at the next pass", "slot", r.Slot.Name, "error", err)
		}
	}
	for _, r := range c.Resume {
		a.resumeHalted(ctx, w, r)
	}
	for _, crash := range c.Crashes {
		a.noteCrash(ctx, crash)
	}
	for _, backlog := range c.Backlogs {
		a.loops.Go(func() { a.markBacklog(ctx, backlog) }) // no fence waits for it
	}
	for _, check := range c.Checks {
		a.prove(ctx, check, w.Lost())
	}
	for _, node := range c.Upgraded {
		if err := a.engine.AcceptUpgrade(ctx, w.Observation, node); err != nil {
			a.log.Warn("cannot accept an upgraded server: tried again at the next pass", "node", node, "error", err)
			continue
		}
		a.log.Info("a server is accepted after pg_upgrade: its rows are compared when the maintenance has ended", "node", node)
		a.passNow()
	}
	for _, node := range c.Proven {
		if err := a.engine.MarkProven(ctx, node, w.Memory[node].Proof.Of); err != nil {
			a.log.Warn("cannot mark a promoted node as checked: tried again at the next pass", "node", node, "error", err)
		}
	}
}

// markBacklog notes on a node where its backlog for another begins.
func (a *Agent) markBacklog(ctx context.Context, of planner.Backlog) {
	if _, busy := a.marking.LoadOrStore(of.On+" "+of.Node, true); busy {
		return
	}
	defer a.marking.Delete(of.On + " " + of.Node)
	if err := a.engine.OweBacklog(ctx, of.On, of.Node, of.From); err != nil && ctx.Err() == nil {
		a.log.Warn("cannot mark that a node is away: tried again at the next pass", "node", of.Node, "on", of.On, "error", err)
	}
}

// giveUp drops a slot of this node and reports it.
func (a *Agent) giveUp(ctx context.Context, own topology.NodeState, r planner.SlotRelease) error {
	drop, remedy := a.engine.DropSlot, "nothing now: a new one is made when "+r.Slot.To+" is back. Its own slot of the mesh still holds back WAL: "+
		"slots.release_mesh_slots in the cluster file gives that back, and so does dropping the node: healer node drop "+r.Slot.To+" --dry-run"
	if r.Slot.Kind == topology.SlotMesh {
		drop, remedy = a.engine.DropMeshSlot, planner.Reunite(topology.NodeState{Name: r.Slot.To, Engine: own.Engine})
	}
	if err := drop(ctx, a.node, r.Slot.Name); err != nil {
		return err
	}
	a.log.Error("slot released: "+r.Why, "slot", r.Slot.Name, "for", r.Slot.To, "remedy", remedy)
	a.report(events.Fact{
		Cluster: a.cfg.Cluster, Kind: events.SlotReleased, Node: a.node, Detail: []string{r.Slot.Name, r.Slot.Confirmed.String()},
	}, events.Slot{Node: a.node, For: r.Slot.To, Slot: r.Slot, Why: r.Why, Remedy: remedy})
	return nil
}

// resumeHalted enables a subscription of this node.
func (a *Agent) resumeHalted(ctx context.Context, w planner.World, r planner.Resumption) {
	a.notes.Resumes.Failed(r.Tried(), false, w.Now) // until it makes progress
	var done bool
	var err error
	if r.Bring {
		done, err = a.resumeMissed(ctx, w, r)
	} else {
		done, err = a.engine.Resume(ctx, a.node, r.Subscription.Name)
	}
	if err != nil || done {
		a.log.Warn("a subscription that the extension had disabled at an error is enabled again",
			"node", a.node, "subscription", r.Subscription.Name, "at", r.Subscription.Progress, "error", err)
	}
}

// noteCrash remembers a crash once its comparison is marked.
func (a *Agent) noteCrash(ctx context.Context, c planner.Crash) {
	if provider := c.Subscription.Provider; c.Mark {
		if err := a.engine.Owe(ctx, provider, c.Node, c.Node); err != nil {
			a.log.Warn("cannot mark that rows are to be compared: tried again at the next pass", "node", c.Node, "on", provider, "error", err)
			return
		}
		a.log.Warn("a server has crashed, and gets transactions again: all rows are compared", "node", c.Node, "from", provider)
		a.passNow()
	}
	a.memory.learnCrash(c)
}

// prove begins a check, unless one of the node is under way. It may read logs, for which no recovery has to wait.
func (a *Agent) prove(ctx context.Context, c planner.Check, lost []string) {
	if _, busy := a.proving.LoadOrStore(c.Node, true); busy {
		return
	}
	a.loops.Go(func() {
		defer a.proving.Delete(c.Node)
		began := time.Now()
		proof, err := lineage.Mesh{Engine: a.engine, Servers: a.servers}.Prove(ctx, c, lost)
		if err != nil {
			a.log.Debug("a node could not be checked for lost transactions", "node", c.Node, "error", err)
			return
		}
		a.log.Info("a node was checked for lost transactions", "node", c.Node, "timeline", c.Of.Timeline,
			"found", cmp.Or(proof.Lacks, "none"), "not_asked", proof.Unasked, "took", time.Since(began))
		a.memory.learnProof(c.Node, proof)
		a.passNow()
	})
}

package agent

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"healer/config"
	"healer/internal/agent/schedule"
	"healer/internal/concurrent/beat"
	"healer/internal/data/repair/repairs"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
)

// releaseLimit is the timeout for removing the slots and marks (Healer's records on the servers) of a cancelled recovery. Another
// process's session may be holding them.
const releaseLimit = 10 * time.Second

// scheduler decides which plans run, and runs them. Links and relays are served by separate loops, because the plan for a node
// may be waiting for a stopped or relayed link.
type scheduler struct {
	*env
	observer *observer
	orders   *orders
	table    *schedule.Table
	passes   *passes
	reporter *reporter
	history  *history
	chores   *chores
	repairs  *repairs.Gate
	// runEnv is the environment in which plans run. replacedRows is the file in which a readmission lists the rows that it
	// replaces.
	runEnv       workflow.Env
	replacedRows string

	// notes, witnessed and uncompared are used only by the reconcile loop, and relayTotals only by the relay loop.
	notes       planner.Notes
	witnessed   witnessed
	uncompared  uncomparedRows
	relayTotals map[planner.Direction]*relayTotal

	followers followers

	// schemaCurrent lists the nodes that lack no schema change. schemaSync sets it, and postponeReadmission reads it.
	schemaCurrent atomic.Pointer[[]string]

	// retryNow makes the next pass of the reconcile loop retry failed plans without waiting for their back-off.
	retryNow atomic.Bool
	// inPass is true while a pass runs. acts is true if this is the agent that runs plans for the cluster.
	inPass, acts atomic.Bool
}

// start starts the scheduler's background loops, which reconcile, observe the mesh while a plan runs, relay links, and watch the
// duplicates that wait for an operator.
func (s *scheduler) start(ctx context.Context) {
	s.background.Go(func() { s.reconcile(ctx) })
	s.background.Go(func() { s.observeDuringRun(ctx) })
	s.background.Go(func() { s.relay(ctx) })
	s.background.Go(func() { s.watchQuestions(ctx) })
}

// reconcile is the agent's main loop, which runs until ctx ends. Each pass of it observes the mesh, asks the planner and acts. A
// new verdict of the detector starts the next pass immediately.
func (s *scheduler) reconcile(ctx context.Context) {
	p := pace{steadyPause: activePause}
	if s.cfg.Verification.Mode == config.VerifyContinuously {
		p.steadyPause = comparedPause
	}
	for glance := false; ctx.Err() == nil; {
		began := time.Now()
		s.inPass.Store(true)
		g := p.after(s.pass(ctx, glance))
		s.inPass.Store(false)
		s.observer.view.steady.Store(g.steady)
		glance = s.passes.await(ctx, began, g)
	}
}

// pass is one iteration of the reconcile loop: it observes, decides and acts, and returns the planner's input. If glance is set,
// it first tries the cheaper engine.Glance.
func (s *scheduler) pass(ctx context.Context, glance bool) (w planner.World) {
	if glance {
		w = s.observer.world(s.observer.glance(ctx))
	}
	glance = glance && atRest(w)
	if !glance { // plans for nodes need a full observation
		w = s.observer.world(s.observer.observe(ctx))
	}
	if ctx.Err() != nil {
		return w
	}
	s.observer.learn(w)
	s.witnessed.note(w)
	w.Memory, w.Notes, w.Orders.Retry = s.observer.memory.nodes(s.cfg.Names()), s.notes, s.retryNow.Swap(false)
	s.table.Inform(&w)
	d := s.decide(ctx, &w)
	s.notes = d.Notes
	s.observer.memory.learnSightings(d.Notes.Sighted)
	if !glance || s.observer.memory.savedBefore(restPause) { // after a glance only LSNs have changed
		s.observer.memory.save() // save now, because a run may take hours
	}
	s.act(ctx, w, d)
	return w
}

// decide calls the planner. Whenever the planner asks for more details about a node, decide reads them and calls it again,
// until nothing is missing or a plan is ready to run.
func (s *scheduler) decide(ctx context.Context, w *planner.World) planner.Decision {
	w.Seen = map[string]planner.Seen{}
	unread := map[string]bool{} // ids of the plans whose details could not be read
	for {
		d := planner.Decide(*w)
		i := slices.IndexFunc(d.Cases, func(c planner.Case) bool {
			return c.Read != "" && !unread[c.Trigger.PlanID(w.Observation.Cluster)] || c.Run
		})
		if i < 0 || d.Cases[i].Run {
			return d
		}
		t := d.Cases[i].Trigger
		id := t.PlanID(w.Observation.Cluster)
		seen, begun := w.Seen[id]
		if !begun {
			seen.Observation = w.Observation
		}
		seen, err := workflow.Read(ctx, s.engine, seen, t.Node, d.Cases[i].Read)
		if err != nil {
			s.log.Warn("cannot make a plan", "kind", t.Kind, "node", t.Node, "error", err)
			unread[id] = true
			continue
		}
		w.Seen[id] = seen
	}
}

// act carries out a decision. It runs at most one plan for a node and then starts the loop's next pass, because running the plan
// makes the rest of the decision outdated.
func (s *scheduler) act(ctx context.Context, w planner.World, d planner.Decision) {
	for _, node := range d.Admit {
		if s.observer.detector.Admit(node) {
			s.log.Info("node is a full member again: no subscription to it is disabled by Healer", "node", node)
		}
	}
	s.chores.do(ctx, w, d)
	s.acts.Store(d.Acts)
	if s.observer.yieldsToSchemaChange(schedule.ComparisonPlan) {
		postponeComparisonPlans(d)
	}
	if s.observer.yieldsToSchemaChange(schedule.NewLinkPlan) {
		postponeNewLinkPlans(w.Observation, d)
	}
	s.postponeReadmission(w, d)
	s.healLinks(ctx, w, d)
	s.table.DecidedNodes(d)
	if !d.Acts {
		for _, c := range d.Cases { // so that every agent shows refusals, even without NATS
			p, refusal := c.Shown()
			s.table.RefuseQuietly(p, refusal, w.Now)
		}
		return
	}
	s.orders.endCancellations(d.Over)
	s.endHolds(w, d)
	for _, c := range d.Cases {
		if ctx.Err() != nil || s.handle(ctx, w, c) {
			s.passes.now()
			return
		}
	}
}

// handle carries out the decision about one node. It returns true if it may have changed the mesh.
func (s *scheduler) handle(ctx context.Context, w planner.World, c planner.Case) bool {
	if len(c.Release) > 0 {
		return s.release(ctx, c)
	}
	if c.Read != "" {
		return false // reading failed: the next pass tries again
	}
	if c.Unfinished != nil {
		s.refuse(c.Unfinished.Plan, c.Unfinished.Refusal)
	}
	s.refuse(c.Shown())
	if !s.bar(ctx, w, c) {
		return false // the node must be barred before any subscription to it is disabled
	}
	if c.Refusal == nil && c.Plan.Empty() && c.Plan.Kind == planner.Recovery {
		c = s.conclude(w, c)
	}
	switch {
	case c.Run:
		s.runForNode(ctx, w.Observation, c)
	case c.Readmit:
		s.readmit(ctx, w.Observation, c.Readmission, member.FillOptions{Unattended: true})
	}
	return c.Run || c.Readmit
}

// bar records on the nodes named in the decision that a node must not rejoin. It reports whether the record was written on all of
// them.
func (s *scheduler) bar(ctx context.Context, w planner.World, c planner.Case) (all bool) {
	all = true
	node, _ := w.Observation.Node(c.Plan.Node)
	for _, on := range c.Bar {
		err := s.engine.Bar(ctx, on, node.Name, string(planner.BehindWatermark), node.Identity)
		if err != nil && ctx.Err() == nil {
			s.log.Warn("cannot record that a node must not rejoin; will retry", "node", node.Name, "on", on, "error", err)
		}
		all = all && err == nil
	}
	return all
}

// release removes the slots and marks that a cancelled recovery has left behind. A removal can fail, for example because a
// session of the cancelled run still uses the slot. The loop's next pass then tries again.
func (s *scheduler) release(ctx context.Context, c planner.Case) (done bool) {
	ctx, cancel := context.WithTimeout(ctx, releaseLimit)
	defer cancel()
	for _, l := range c.Release {
		var err error
		what := "slot " + l.Clone
		if l.Clone != "" {
			err = s.engine.DropSlot(ctx, l.Node, l.Clone)
		} else {
			what = "record of the unfinished recovery of " + c.Trigger.Node
			err = s.unmarkGap(ctx, c.Trigger.Node, l)
		}
		switch {
		case err == nil:
			done = true
			s.log.Info("removed an object that a cancelled recovery left behind", "on", l.Node, "what", what)
		case ctx.Err() == nil:
			s.log.Warn("cannot remove an object that a cancelled recovery left behind; will retry", "on", l.Node, "what", what, "error", err)
		}
	}
	return done
}

// unmarkGap removes the gap mark of a cancelled recovery. Rows that were replayed are compared after the rejoin.
func (s *scheduler) unmarkGap(ctx context.Context, origin string, l planner.Leftover) error {
	if l.Carried != 0 {
		if err := s.engine.Owe(ctx, l.Node, origin, origin); err != nil {
			return err
		}
	}
	return s.engine.UnmarkGap(ctx, l.Node, origin, l.To)
}

// observeDuringRun keeps observing the mesh while the reconcile loop is busy running a plan, so that the view and the providers
// of new subscriptions stay up to date. It also heals links, which that plan may be waiting for, and keeps slots from filling the
// disk.
func (s *scheduler) observeDuringRun(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-beat.Next():
			if s.inPass.Load() && time.Since(s.observer.view.observedAt()) >= 3*activePause/2 {
				w := s.observer.world(s.observer.observe(ctx))
				d := planner.Decide(w)
				s.chores.slots.do(ctx, w, d.Chores)
				s.healLinks(ctx, w, d)
			}
		}
	}
}

// refuse records why a plan cannot run (nil if it can), and publishes the refusal if it is new.
func (s *scheduler) refuse(p planner.Plan, r *planner.Refusal) {
	if s.table.Refuse(p, r, time.Now()) {
		s.reporter.publishRefusal(p, r)
	}
}

// endHolds removes the held repairs and the repair approvals of plans that have nothing left to do.
func (s *scheduler) endHolds(w planner.World, d planner.Decision) {
	err := s.repairs.PlansOver(func(node string) bool {
		i := slices.IndexFunc(d.Cases, func(c planner.Case) bool { return c.Trigger.Node == node })
		if i < 0 {
			return w.Readable() && atRest(w)
		}
		c := d.Cases[i]
		return c.Read == "" && c.Refusal == nil && c.Plan.Empty()
	})
	if err != nil {
		s.log.Warn("cannot clear a repair that is on hold and no longer needed", "error", err)
	}
}

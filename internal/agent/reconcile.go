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
	"healer/planner"
)

// releaseLimit bounds the removal of what a cancelled recovery has left: a session that is not
// Healer's may hold it.
const releaseLimit = 10 * time.Second

// scheduler decides which plans run, and runs them. It has three loops, because the plan for a node may wait
// for a stopped or a relayed link.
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
	// runEnv is what plans run with, replacedRows the file in which a readmission lists what it replaces.
	runEnv       workflow.Env
	replacedRows string

	// notes and left are used by the reconcile loop only, relayTotals by that of relays.
	notes       planner.Notes
	left        leftRows
	relayTotals map[planner.Direction]*relayTotal

	// inShape is from the loop of schema changes, for which a readmission yields.
	inShape atomic.Pointer[[]string]

	// rearmed makes the next pass retry at once what has failed.
	rearmed atomic.Bool
	// passing is true during a pass, acts if this is the agent that acts.
	passing, acts atomic.Bool
}

// start starts the loops.
func (s *scheduler) start(ctx context.Context) {
	s.background.Go(func() { s.reconcile(ctx) })
	s.background.Go(func() { s.look(ctx) })
	s.background.Go(func() { s.relay(ctx) })
	s.background.Go(func() { s.watchQuestions(ctx) })
}

// reconcile runs passes until ctx ends. A new verdict begins the next one at once.
func (s *scheduler) reconcile(ctx context.Context) {
	p := pace{steadyPause: activePause}
	if s.cfg.Verification.Mode == config.VerifyContinuously {
		p.steadyPause = comparedPause
	}
	for glance := false; ctx.Err() == nil; {
		began := time.Now()
		s.passing.Store(true)
		g := p.after(s.pass(ctx, glance))
		s.passing.Store(false)
		s.observer.view.steady.Store(g.steady)
		glance = s.passes.await(ctx, began, g)
	}
}

// pass observes, decides and acts once. It returns the world that it decided on.
func (s *scheduler) pass(ctx context.Context, glance bool) (w planner.World) {
	if glance {
		w = s.observer.world(s.observer.glance(ctx))
	}
	if glance = glance && atRest(w); !glance { // no plan for a node rests on a glance
		w = s.observer.world(s.observer.observe(ctx))
	}
	if ctx.Err() != nil {
		return w
	}
	s.observer.learn(w)
	w.Memory, w.Notes, w.Orders.Retry = s.observer.memory.nodes(s.cfg.Names()), s.notes, s.rearmed.Swap(false)
	s.table.Inform(&w)
	d := s.decide(ctx, &w)
	s.notes = d.Notes
	s.observer.memory.learnSightings(d.Notes.Sighted)
	if !glance || s.observer.memory.savedBefore(restPause) { // a glance has only moved positions
		s.observer.memory.save() // before a run, which may take hours
	}
	s.act(ctx, w, d)
	return w
}

// decide decides, and reads what a decision needs, until nothing is missing or there is a plan to
// run.
func (s *scheduler) decide(ctx context.Context, w *planner.World) planner.Decision {
	w.Seen = map[string]planner.Seen{}
	unread := map[string]bool{} // the plans for which reading has failed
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
			s.log.Warn("cannot plan", "kind", t.Kind, "node", t.Node, "error", err)
			unread[id] = true
			continue
		}
		w.Seen[id] = seen
	}
}

// act carries out a decision. After a run the next pass begins, because the rest must be decided
// anew.
func (s *scheduler) act(ctx context.Context, w planner.World, d planner.Decision) {
	for _, node := range d.Admit {
		if s.observer.detector.Admit(node) {
			s.log.Info("node is admitted: nobody is fenced off from it", "node", node)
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
	s.awaitShapes(w, d)
	s.healLinks(ctx, w, d)
	s.table.DecidedNodes(d)
	if !d.Acts {
		for _, c := range d.Cases { // every agent shows it, also without NATS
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

// handle carries out the decision about one node. It returns true if that has changed the mesh.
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
		return false // the marks must exist before anybody is fenced off
	}
	if c.Refusal == nil && c.Plan.Empty() {
		s.history.correctConclusion(c.Plan)
	}
	switch {
	case c.Run:
		s.runForNode(ctx, w.Observation, c)
	case c.Readmit:
		s.readmit(ctx, w.Observation, c.Readmission)
	}
	return c.Run || c.Readmit
}

// bar marks a node as refused, on the nodes that the decision names.
func (s *scheduler) bar(ctx context.Context, w planner.World, c planner.Case) (all bool) {
	all = true
	node, _ := w.Observation.Node(c.Plan.Node)
	for _, on := range c.Bar {
		err := s.engine.Bar(ctx, on, node.Name, string(planner.BehindWatermark), node.Identity)
		if err != nil && ctx.Err() == nil {
			s.log.Warn("cannot mark a refused node: tried again at the next pass", "node", node.Name, "on", on, "error", err)
		}
		all = all && err == nil
	}
	return all
}

// release removes what a cancelled recovery has left. The next pass repeats what fails, for example
// because a session of the cancelled run still holds it.
func (s *scheduler) release(ctx context.Context, c planner.Case) (done bool) {
	ctx, cancel := context.WithTimeout(ctx, releaseLimit)
	defer cancel()
	for _, l := range c.Release {
		var err error
		what := "clone " + l.Clone
		if l.Clone != "" {
			err = s.engine.DropSlot(ctx, l.Node, l.Clone)
		} else {
			what = "gap mark of " + c.Trigger.Node
			err = s.engine.UnmarkGap(ctx, l.Node, c.Trigger.Node, l.To)
		}
		switch {
		case err == nil:
			done = true
			s.log.Info("released after a cancellation", "on", l.Node, "what", what)
		case ctx.Err() == nil:
			s.log.Warn("not released yet after a cancellation", "on", l.Node, "what", what, "error", err)
		}
		if l.Carried != 0 {
			s.log.Warn("rows that a cancelled recovery carried were not compared: run healer verify",
				"node", c.Trigger.Node, "on", l.Node, "from", l.From, "to", l.Carried)
		}
	}
	return done
}

// look keeps the view up to date while a pass is busy with a run, and so the providers of new
// subscriptions. It also heals links, which that run may be waiting for, and guards the disk.
func (s *scheduler) look(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-beat.Next():
			if s.passing.Load() && time.Since(s.observer.view.observedAt()) >= 3*activePause/2 {
				w := s.observer.world(s.observer.observe(ctx))
				d := planner.Decide(w)
				s.chores.slots.do(ctx, w, d.Chores)
				s.healLinks(ctx, w, d)
			}
		}
	}
}

// refuse records the current refusal, and publishes a new one.
func (s *scheduler) refuse(p planner.Plan, r *planner.Refusal) {
	if s.table.Refuse(p, r, time.Now()) {
		s.reporter.publishRefusal(p, r)
	}
}

// endHolds ends the holds and approvals of plans that have nothing left to do.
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
		s.log.Warn("cannot end the hold of a repair", "error", err)
	}
}

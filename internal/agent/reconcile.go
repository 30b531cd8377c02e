package agent

import (
	"context"
	"slices"
	"time"

	"healer/api"
	"healer/executor"
	"healer/internal/workflow"
	"healer/planner"
	"healer/topology"
)

// releaseLimit bounds the removal of what a cancelled recovery has left: a session that is not
// Healer's may hold it.
const releaseLimit = 10 * time.Second

// reconcile runs passes until ctx ends. A new verdict begins the next one at once.
func (a *Agent) reconcile(ctx context.Context) {
	var p pace
	for next := true; next; {
		began := time.Now()
		a.passing.Store(true)
		w := a.pass(ctx)
		a.passing.Store(false)
		next = a.await(ctx, began, p.pause(w))
	}
}

// passNow begins the next pass at once; several calls make one pass.
func (a *Agent) passNow() {
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

// pass observes, decides and acts once. It returns the world that it decided on.
func (a *Agent) pass(ctx context.Context) planner.World {
	w := a.world(a.observe(ctx))
	if ctx.Err() != nil {
		return w
	}
	a.learn(w)
	w.Memory, w.Notes, w.Orders.Retry = a.memory.nodes(a.cfg.Names()), a.notes, a.rearmed.Swap(false)
	d := a.decide(ctx, &w)
	a.notes = d.Notes
	a.memory.learnSightings(d.Notes.Sighted)
	a.memory.save() // before a run, which may take hours
	a.act(ctx, w, d)
	return w
}

// decide decides, and reads what a decision needs, until nothing is missing or there is a plan to
// run.
func (a *Agent) decide(ctx context.Context, w *planner.World) planner.Decision {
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
		seen, err := workflow.Read(ctx, a.engine, seen, t.Node, d.Cases[i].Read)
		if err != nil {
			a.log.Warn("cannot plan", "kind", t.Kind, "node", t.Node, "error", err)
			unread[id] = true
			continue
		}
		w.Seen[id] = seen
	}
}

// act carries out a decision. After a run the next pass begins, because the rest must be decided
// anew.
func (a *Agent) act(ctx context.Context, w planner.World, d planner.Decision) {
	for _, node := range d.Admit {
		if a.detector.Admit(node) {
			a.log.Info("node is admitted: nobody is fenced off from it", "node", node)
		}
	}
	a.doChores(ctx, w, d.Chores)
	a.acts.Store(d.Acts)
	a.healLinks(ctx, w, d)
	a.view.keepRefusals(a.cfg.Cluster, d.Cases)
	if !d.Acts {
		for _, c := range d.Cases { // every agent shows it, also without NATS
			p, refusal := c.Shown()
			a.view.refuseQuietly(p, refusal, w.Now)
		}
		return
	}
	a.endCancellations(d.Over)
	a.endHolds(w, d)
	for _, c := range d.Cases {
		if ctx.Err() != nil || a.handle(ctx, w, c) {
			a.passNow()
			return
		}
	}
}

// handle carries out the decision about one node. It returns true if that has changed the mesh.
func (a *Agent) handle(ctx context.Context, w planner.World, c planner.Case) bool {
	if len(c.Release) > 0 {
		return a.release(ctx, c)
	}
	if c.Read != "" {
		return false // reading failed: the next pass tries again
	}
	if c.Unfinished != nil {
		a.refuse(c.Unfinished.Plan, c.Unfinished.Refusal)
	}
	a.refuse(c.Shown())
	if !a.bar(ctx, w, c) {
		return false // the marks must exist before anybody is fenced off
	}
	if c.Refusal == nil && c.Plan.Empty() {
		a.settle(c.Plan)
	}
	switch {
	case c.Run:
		a.run(ctx, w.Observation, c)
	case c.Readmit:
		a.readmit(ctx, w.Observation, c.Readmission)
	}
	return c.Run || c.Readmit
}

// bar marks a node as refused, on the nodes that the decision names.
func (a *Agent) bar(ctx context.Context, w planner.World, c planner.Case) (all bool) {
	all = true
	node, _ := w.Observation.Node(c.Plan.Node)
	for _, on := range c.Bar {
		err := a.engine.Bar(ctx, on, node.Name, string(planner.BehindWatermark), node.Identity)
		if err != nil && ctx.Err() == nil {
			a.log.Warn("cannot mark a refused node: tried again at the next pass", "node", node.Name, "on", on, "error", err)
		}
		all = all && err == nil
	}
	return all
}

// release removes what a cancelled recovery has left. The next pass repeats what fails, for example
// because a session of the cancelled run still holds it.
func (a *Agent) release(ctx context.Context, c planner.Case) (done bool) {
	ctx, cancel := context.WithTimeout(ctx, releaseLimit)
	defer cancel()
	for _, l := range c.Release {
		var err error
		what := "clone " + l.Clone
		if l.Clone != "" {
			err = a.engine.DropSlot(ctx, l.Node, l.Clone)
		} else {
			what = "gap mark of " + c.Trigger.Node
			err = a.engine.UnmarkGap(ctx, l.Node, c.Trigger.Node, l.To)
		}
		switch {
		case err == nil:
			done = true
			a.log.Info("released after a cancellation", "on", l.Node, "what", what)
		case ctx.Err() == nil:
			a.log.Warn("not released yet after a cancellation", "on", l.Node, "what", what, "error", err)
		}
		if l.Carried != 0 {
			a.log.Warn("rows that a cancelled recovery carried were not compared: run healer verify",
				"node", c.Trigger.Node, "on", l.Node, "from", l.From, "to", l.Carried)
		}
	}
	return done
}

// look keeps the view up to date while a pass is busy with a run, and so the providers of new
// subscriptions. It also heals links, which that run may be waiting for.
func (a *Agent) look(ctx context.Context) {
	tick := time.NewTicker(activePause)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if a.passing.Load() && time.Since(a.view.observedAt()) >= 3*activePause/2 {
				w := a.world(a.observe(ctx))
				a.healLinks(ctx, w, planner.Decide(w))
			}
		}
	}
}

// refuse records the current refusal, and publishes a new one.
func (a *Agent) refuse(p planner.Plan, r *planner.Refusal) {
	if a.view.refuse(p, r, time.Now()) {
		a.publishRefusal(p, r)
	}
}

func (a *Agent) publishRefusal(p planner.Plan, r *planner.Refusal) {
	if r.Reason == planner.ModeAdvises {
		e, err := executor.Advised(a.node, time.Now(), p)
		a.publish(e, err)
	}
	a.log.Warn("refused", "plan", p.Kind, "node", p.Node, "reason", r.Reason, "why", r.Why, "remedy", r.Remedy, "wait", r.Wait)
	e, err := executor.Refused(a.node, time.Now(), p, r)
	a.publish(e, err)
}

// run carries out the plan for a lost or returned node.
func (a *Agent) run(ctx context.Context, obs topology.Observation, c planner.Case) {
	job := a.job(c.Trigger, c.Plan, obs)
	job.Next, job.Earlier = a.next, a.left.take(c.Plan)
	out := a.execute(ctx, job)
	a.left.keep(c.Plan, out)
	a.concluded(c.Plan, out.Outcome)
}

// job is a plan that has begun: new orders apply to the next run.
func (a *Agent) job(t planner.Trigger, p planner.Plan, obs topology.Observation) workflow.Job {
	return workflow.Job{Plan: p, Trigger: t, Observation: obs, Policy: func() planner.Policy { return a.orders().Begun(p) }}
}

// env gives a run this agent's servers, events, journal and traces.
func (a *Agent) env() workflow.Env {
	return workflow.Env{
		Config: a.cfg, Engine: a.engine, Servers: a.servers, Repairs: a.repairs, Name: a.node, Publisher: a.publisher(),
		Journal: executor.Recorders{executor.Publishing{Local: a.journal, Publisher: a.bus, Cluster: a.cfg.Cluster}, a.tracer},
		Log:     a.log, Lost: a.lost, SpillDir: a.spill, SafePoint: a.safePoint, Failpoint: failpoint(),
	}
}

// execute runs a plan so that the status shows it, and an operator can cancel it.
func (a *Agent) execute(ctx context.Context, job workflow.Job) workflow.Outcome {
	p := job.Plan
	a.view.running(&api.Recovery{
		ID: p.ID, Kind: string(p.Kind), Node: p.Node, State: api.RecoveryRunning, Source: p.Source, Started: time.Now(),
	})
	ctx, stop := a.active.begin(ctx, p)
	defer stop()
	if a.cancelled(p.Node) { // cancelled just before the run was registered
		a.active.cancel(p.Node)
	}
	job.Blocked = func(r *planner.Refusal) { a.refuse(p, r) }
	out := workflow.Run(ctx, a.env(), job)
	a.view.running(nil)
	return out
}

// concluded records how a run ended, and when to try again.
func (a *Agent) concluded(p planner.Plan, out executor.Outcome) {
	switch out.State {
	case executor.Verified, executor.Incomplete, executor.Rejoined, executor.Nothing:
		a.notes.Attempts.Succeeded(p.ID)
		if len(out.Plan.Unsettled) > 0 {
			a.notes.Attempts.Failed(p.ID, true, time.Now()) // it is not over: another recovery comes first
		}
	case executor.Failed:
		a.notes.Attempts.Failed(p.ID, out.Replan, time.Now())
	case executor.Yielded:
		a.notes.Attempts.Failed(p.ID, true, time.Now())
	case executor.Cancelled:
	}
	if r, ok := recoveryOf(p, out); ok {
		a.view.ended(r)
	}
}

// recoveryOf is a run's outcome as the status shows it. A run that yielded is shown by the other
// agent.
func recoveryOf(p planner.Plan, out executor.Outcome) (api.Recovery, bool) {
	states := map[executor.State]string{
		executor.Verified: api.RecoveryVerified, executor.Rejoined: api.RecoveryVerified,
		executor.Failed: api.RecoveryFailed, executor.Cancelled: api.RecoveryCancelled,
		executor.Incomplete: api.RecoveryIncomplete, executor.Dropped: api.RecoveryVerified, executor.Healed: api.RecoveryVerified,
	}
	state, ok := states[out.State]
	if !ok {
		return api.Recovery{}, false
	}
	r := api.Recovery{
		ID: p.ID, Kind: string(p.Kind), Node: p.Node, State: state, Source: out.Plan.Source,
		Started: out.Started, Duration: api.Duration(out.Duration),
	}
	if p.Kind == planner.Recovery {
		r.Unsent = out.Plan.Unsent
	}
	met := executor.Conflicts(out.Steps)
	r.Conflicts, r.ConflictCounts = met.Total(), met.Counts
	for _, s := range out.Steps {
		r.Transactions += s.Figures[executor.FigureMissing]
		r.Applied += s.Figures[executor.FigureTransactions]
		r.Repaired += s.Figures[executor.FigureRepaired]
	}
	if out.Err != nil {
		r.Error, r.Hint = topology.Explained(out.Err)
	}
	return r, true
}

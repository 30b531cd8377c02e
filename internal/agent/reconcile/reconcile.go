// Package reconcile asks the planner what a snapshot of the mesh calls for, and runs the plans.
//
// It is level-triggered: a pass does not depend on what happened before, so an agent can be started at any point of a
// recovery and continue it. Neither the content of a plan nor whether it runs depends on events or on the journal; see
// schedule.Table.Follow.
package reconcile

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/config"
	"healer/internal/agent/history"
	"healer/internal/agent/memory"
	"healer/internal/agent/observe"
	"healer/internal/agent/orders"
	"healer/internal/agent/publish"
	"healer/internal/agent/schedule"
	"healer/internal/data/repair/repairs"
	"healer/internal/primary/ladder"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
)

// Scheduler decides which plans run, and runs them. Links and relays are served by separate loops, because the plan for
// a node may be waiting for a stopped or relayed link.
type Scheduler struct {
	Config   *config.Config
	Node     string
	Engine   *engine.Engine
	Servers  map[string]*postgres.Server
	Memory   *memory.Memory
	Orders   *orders.Orders
	Table    *schedule.Table
	Passes   *observe.Passes
	Reporter *publish.Reporter
	History  *history.History
	Repairs  *repairs.Gate
	Log      *slog.Logger
	// Snapshot returns the last observation, and Observe makes a new one.
	Snapshot func() planner.World
	Observe  func(context.Context) planner.World
	// Admit tells the detector that a node is a full member again, and reports whether that is news.
	Admit func(node string) bool
	// Note is periodic.Runner.Note.
	Note func(job string, err error)
	// Go starts a goroutine that the agent waits for when it stops.
	Go    func(func())
	Slots *SlotGuard
	// RunEnv is the environment in which plans run.
	RunEnv workflow.Env
	// ReplacedRows is the file in which a readmission lists the rows that it replaces.
	ReplacedRows string

	// Only Pass uses notes, witnessed and uncompared, only Relay relayTotals, and only ReviewQuestions published.
	notes       planner.Notes
	witnessed   witnessed
	uncompared  uncomparedRows
	relayTotals map[planner.Direction]*relayTotal
	published   map[string]bool

	followers followers
	// busy has the names of the chores that are running, and attempted of those whose result was reported.
	busy, attempted sync.Map
	// schemaCurrent lists the nodes that lack no schema change.
	schemaCurrent  atomic.Pointer[[]string]
	retryNow, acts atomic.Bool
}

// Open must be called once the exported fields are set.
func (s *Scheduler) Open() {
	s.notes.Sighted = s.Memory.Sightings()
	s.witnessed = witnessed{}
	s.uncompared = uncomparedRows{}
	s.relayTotals = map[planner.Direction]*relayTotal{}
}

// Acts reports whether this is the agent that runs plans for the cluster.
func (s *Scheduler) Acts() bool { return s.acts.Load() }

// Retry makes the next pass retry failed plans without waiting for their back-off.
func (s *Scheduler) Retry() {
	s.retryNow.Store(true)
	s.Table.RetrySchemas()
}

// Acknowledge is like Retry, and also retries what has stopped for an operator.
func (s *Scheduler) Acknowledge(node string) {
	s.Table.Acknowledge(node)
	s.Retry()
	s.followers.with((*ladder.Ladder).Retry)
}

// Pass decides and acts on one snapshot. If it is glanced, only LSNs have changed.
func (s *Scheduler) Pass(ctx context.Context, w planner.World, glanced bool) {
	s.witnessed.note(w)
	w.Notes = s.notes
	w.Orders.Retry = s.retryNow.Swap(false)
	s.Table.Inform(&w)
	d := s.decide(ctx, &w)
	s.notes = d.Notes
	s.Memory.LearnSightings(d.Notes.Sighted)
	if !glanced || s.Memory.SavedBefore(observe.RestPause) {
		s.Memory.Save() // save now, because a run may take hours
	}
	s.act(ctx, w, d)
}

// decide calls the planner. Whenever the planner asks for more details about a node, decide reads them and calls it
// again, until nothing is missing or a plan is ready to run.
func (s *Scheduler) decide(ctx context.Context, w *planner.World) planner.Decision {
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
		seen, err := workflow.Read(ctx, s.Engine, seen, t.Node, d.Cases[i].Read)
		if err != nil {
			s.Log.Warn("cannot make a plan", "kind", t.Kind, "node", t.Node, "error", err)
			unread[id] = true
			continue
		}
		w.Seen[id] = seen
	}
}

// act carries out a decision. It runs at most one plan for a node and then starts the loop's next pass, because running
// the plan makes the rest of the decision outdated.
func (s *Scheduler) act(ctx context.Context, w planner.World, d planner.Decision) {
	for _, node := range d.Admit {
		if s.Admit(node) {
			s.Log.Info("node is a full member again: no subscription to it is disabled by Healer", "node", node)
		}
	}
	s.doChores(ctx, w, d)
	s.acts.Store(d.Acts)
	if s.Table.YieldsToSchemaChange(schedule.ComparisonPlan, time.Now()) {
		postponeComparisonPlans(d)
	}
	if s.Table.YieldsToSchemaChange(schedule.NewLinkPlan, time.Now()) {
		postponeNewLinkPlans(w.Observation, d)
	}
	s.postponeReadmission(w, d)
	s.healLinks(ctx, w, d)
	s.Table.DecidedNodes(d)
	if !d.Acts {
		for _, c := range d.Cases { // so that every agent shows refusals, even without NATS
			p, refusal := c.Shown()
			s.Table.RefuseQuietly(p, refusal, w.Now)
		}
		return
	}
	s.Orders.EndCancellations(d.Over)
	s.endHolds(w, d)
	for _, c := range d.Cases {
		if ctx.Err() != nil || s.handle(ctx, w, c) {
			s.Passes.Now()
			return
		}
	}
}

// handle carries out the decision about one node. It returns true if it may have changed the mesh.
func (s *Scheduler) handle(ctx context.Context, w planner.World, c planner.Case) bool {
	if len(c.Release) > 0 {
		return s.release(ctx, c)
	}
	if c.Read != "" {
		return false // reading failed: the next pass tries again
	}
	if c.Unfinished != nil {
		s.Refuse(c.Unfinished.Plan, c.Unfinished.Refusal)
	}
	s.Refuse(c.Shown())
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

// bar records on the nodes named in the decision that a node must not rejoin. It reports whether the record was written
// on all of them.
func (s *Scheduler) bar(ctx context.Context, w planner.World, c planner.Case) (all bool) {
	all = true
	node, _ := w.Observation.Node(c.Plan.Node)
	for _, on := range c.Bar {
		err := s.Engine.Bar(ctx, on, node.Name, string(planner.BehindWatermark), node.Identity)
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot record that a node must not rejoin; will retry",
				"node", node.Name, "on", on, "error", err)
		}
		all = all && err == nil
	}
	return all
}

// BesidePlan observes the mesh while Pass is busy with a plan, so that snapshots and the providers of new subscriptions
// stay up to date. It also heals links, which that plan may be waiting for, and keeps slots from filling the disk.
func (s *Scheduler) BesidePlan(ctx context.Context, _ planner.World) error {
	w := s.Observe(ctx)
	d := planner.Decide(w)
	s.Slots.do(ctx, w, d.Chores)
	s.healLinks(ctx, w, d)
	return nil
}

// Refuse records why a plan cannot run (nil if it can), and publishes the refusal if it is new.
func (s *Scheduler) Refuse(p planner.Plan, r *planner.Refusal) {
	if s.Table.Refuse(p, r, time.Now()) {
		s.Reporter.Refusal(p, r)
	}
}

// endHolds removes the held repairs and the repair approvals of plans that have nothing left to do.
func (s *Scheduler) endHolds(w planner.World, d planner.Decision) {
	err := s.Repairs.PlansOver(func(node string) bool {
		i := slices.IndexFunc(d.Cases, func(c planner.Case) bool { return c.Trigger.Node == node })
		if i < 0 {
			return w.Readable() && observe.AtRest(w)
		}
		c := d.Cases[i]
		return c.Read == "" && c.Refusal == nil && c.Plan.Empty()
	})
	if err != nil {
		s.Log.Warn("cannot clear a repair that is on hold and no longer needed", "error", err)
	}
}

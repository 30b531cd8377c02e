package reconcile

import (
	"cmp"
	"context"
	"slices"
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

// startChore runs a chore in the background, where it delays no recovery, unless one with that name is running.
func (s *Scheduler) startChore(name string, chore func()) {
	if _, busy := s.busy.LoadOrStore(name, true); busy {
		return
	}
	s.Go(func() {
		defer s.busy.Delete(name)
		chore()
	})
}

// doChores carries out the chores of a decision. If one fails, the planner asks for it again in the next pass of the
// reconcile loop.
func (s *Scheduler) doChores(ctx context.Context, w planner.World, d planner.Decision) {
	s.Slots.do(ctx, w, d.Chores)
	for _, r := range d.Chores.Resume {
		s.resumeHalted(ctx, w, r, d.Notes.Resumes)
	}
	for _, name := range d.Chores.StopStreaming {
		s.startChore("alter "+name, func() { s.stopStreaming(ctx, name) })
	}
	for _, crash := range d.Chores.Crashes {
		s.noteCrash(ctx, crash)
	}
	for _, backlog := range d.Chores.Backlogs {
		s.startChore("mark "+backlog.On+" "+backlog.Node, func() { s.markBacklog(ctx, backlog) })
	}
	for _, check := range d.Chores.Checks {
		s.startChore(lossCheck(check.Node), func() { s.checkLostTransactions(ctx, check, w.Lost()) })
	}
	for _, node := range w.Observation.Names() {
		if !slices.ContainsFunc(d.Chores.Checks, func(c planner.Check) bool { return c.Node == node }) {
			s.Note(lossCheck(node), nil)
		}
	}
	for _, node := range d.Chores.Upgraded {
		if err := s.Engine.AcceptUpgrade(ctx, w.Observation, node); err != nil {
			s.Log.Warn("cannot accept a server after pg_upgrade; will retry", "node", node, "error", err)
			continue
		}
		s.Log.Info("accepted a server after pg_upgrade; its rows will be compared when the maintenance ends",
			"node", node)
		s.Passes.Now()
	}
	for _, node := range d.Chores.Proven {
		if err := s.Engine.MarkProven(ctx, node, w.Memory[node].Proof.Of); err != nil {
			s.Log.Warn("cannot record that a promoted node has passed the check for lost transactions; will retry",
				"node", node, "error", err)
		}
	}
}

// markBacklog records on a provider the LSN from which a subscriber that is absent or lagging has not confirmed its
// WAL.
func (s *Scheduler) markBacklog(ctx context.Context, of planner.Backlog) {
	owe := s.Engine.OweBacklog
	if of.Delayed {
		owe = s.Engine.OweDelayed
	}
	if err := owe(ctx, of.On, of.Node, of.From); err != nil && ctx.Err() == nil {
		s.Log.Warn("cannot record that a node is down or lagging, so that its rows are compared later; will retry",
			"node", of.Node, "on", of.On, "error", err)
	}
}

// stopStreaming sets streaming = off on a subscription of this node, whose apply worker then restarts.
func (s *Scheduler) stopStreaming(ctx context.Context, subscription string) {
	err := access.StopStreaming(ctx, s.Servers[s.Node], subscription)
	switch {
	case err == nil:
		s.Log.Info("set streaming = off, because PostgreSQL can stream rows that were rolled back",
			"subscription", subscription)
		s.Passes.Now()
	case ctx.Err() == nil:
		s.Log.Warn("cannot set streaming = off; will retry", "subscription", subscription, "error", err)
		_ = postgres.Pause(ctx, alterAgainAfter) // it fails only when the agent stops
	}
}

// resumeHalted enables a subscription of this node that the replication extension has disabled after an error.
func (s *Scheduler) resumeHalted(ctx context.Context, w planner.World, r planner.Resumption, tried planner.Attempts) {
	tried.Failed(r.Tried(), false, w.Now) // counts as failed until the subscription advances
	var res missed.Result
	var err error
	if r.Bring {
		repair := s.Repairs.Begin(repairs.Purpose{Work: permit.Unblock, Node: s.Node})
		supplier := missed.Supplier{
			Engine: s.Engine, Servers: s.Servers, Seen: w.Observation, Repair: repair, Log: s.Log,
		}
		res, err = supplier.Resume(ctx, s.Node, r.Subscription)
	} else {
		res.Enabled, err = s.Engine.Resume(ctx, s.Node, r.Subscription.Name)
	}
	if res.Supplied {
		tried.Failed(r.Brought(), false, w.Now)
	}
	if err != nil || res.Enabled {
		s.Log.Warn("re-enabling a subscription that the replication extension disabled after an error",
			"node", s.Node, "subscription", r.Subscription.Name, "at", r.Subscription.Progress, "error", err)
	}
}

// noteCrash handles a crash after which a subscriber receives transactions a second time. It records on the server, if
// needed, that the node's rows must be compared, and only then remembers the crash as handled.
func (s *Scheduler) noteCrash(ctx context.Context, crash planner.Crash) {
	if provider := crash.Subscription.Provider; crash.Mark {
		if err := s.Engine.Owe(ctx, provider, crash.Node, crash.Node); err != nil {
			s.Log.Warn("cannot record that the rows of a crashed server must be compared; will retry",
				"node", crash.Node, "on", provider, "error", err)
			return
		}
		s.Log.Warn("a server has crashed and is receiving some transactions a second time; "+
			"all its rows will be compared", "node", crash.Node, "from", provider)
		s.Passes.Now()
	}
	s.Memory.LearnCrash(crash)
}

func lossCheck(node string) string { return "check " + node + " for lost transactions" }

// checkLostTransactions may have to read WAL.
func (s *Scheduler) checkLostTransactions(ctx context.Context, check planner.Check, lost []string) {
	began := time.Now()
	proof, err := lineage.Mesh{Engine: s.Engine, Servers: s.Servers}.Prove(ctx, check, lost)
	if ctx.Err() == nil {
		s.Note(lossCheck(check.Node), err)
	}
	if err != nil {
		return
	}
	s.Log.Info("a node was checked for lost transactions", "node", check.Node, "timeline", check.Of.Timeline,
		"found", cmp.Or(proof.Lacks, "none"), "not_asked", proof.Unasked, "took", time.Since(began))
	s.Memory.LearnProof(check.Node, proof)
	s.Passes.Now()
}

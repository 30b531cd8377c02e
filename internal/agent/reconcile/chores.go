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
func (s *Scheduler) startChore(name string, run func()) {
	if _, busy := s.busy.LoadOrStore(name, true); busy {
		return
	}
	s.Go(func() {
		defer s.busy.Delete(name)
		run()
	})
}

// chore is a task without a plan. Its name completes the words "the agent cannot".
type chore struct {
	name       string
	background bool
	do         func() error
	// againAfter keeps a background chore that has failed from running in the next passes.
	againAfter time.Duration
}

// doChores carries out the chores of a decision.
func (s *Scheduler) doChores(ctx context.Context, w planner.World, d planner.Decision) {
	s.Slots.do(ctx, w, d.Chores)
	for _, r := range d.Chores.Resume {
		s.resumeHalted(ctx, w, r, d.Notes.Resumes)
	}
	s.attempt(ctx, s.chores(ctx, w, d.Chores))
}

// attempt runs chores and reports their results. The planner asks for a failed one again in each pass, so its failure
// ends when it is no longer due.
func (s *Scheduler) attempt(ctx context.Context, due []chore) {
	for key := range s.attempted.Range {
		name, _ := key.(string)
		if !slices.ContainsFunc(due, func(c chore) bool { return c.name == name }) {
			s.attempted.Delete(name)
			s.Note(name, nil)
		}
	}
	for _, c := range due {
		run := func() {
			err := c.do()
			if ctx.Err() != nil {
				return
			}
			s.Note(c.name, err)
			s.attempted.Store(c.name, true)
			if err != nil {
				_ = postgres.Pause(ctx, c.againAfter) // it fails only when the agent stops
			}
		}
		if c.background {
			s.startChore(c.name, run)
		} else {
			run()
		}
	}
}

func (s *Scheduler) chores(ctx context.Context, w planner.World, due planner.Chores) (all []chore) {
	now := func(name string, do func() error) { all = append(all, chore{name: name, do: do}) }
	beside := func(name string, do func() error) { all = append(all, chore{name: name, background: true, do: do}) }
	for _, name := range due.StopStreaming {
		all = append(all, chore{
			name:       "set streaming = off on subscription " + name,
			background: true,
			do:         func() error { return s.stopStreaming(ctx, name) },
			againAfter: alterAgainAfter,
		})
	}
	for _, c := range due.Crashes {
		now("record the crash of "+c.Node+" on "+c.Subscription.Provider, func() error { return s.noteCrash(ctx, c) })
	}
	for _, b := range due.Backlogs {
		beside("record on "+b.On+" that "+b.Node+" is behind", func() error { return s.markBacklog(ctx, b) })
	}
	for _, c := range due.Checks {
		beside("check "+c.Node+" for lost transactions", func() error { return s.checkLosses(ctx, c, w.Lost()) })
	}
	for _, node := range due.Upgraded {
		now("accept "+node+" after pg_upgrade", func() error { return s.acceptUpgrade(ctx, w, node) })
	}
	for _, node := range due.Proven {
		proof := w.Memory[node].Proof.Of
		now("record that "+node+" has lost nothing", func() error { return s.Engine.MarkProven(ctx, node, proof) })
	}
	return all
}

func (s *Scheduler) acceptUpgrade(ctx context.Context, w planner.World, node string) error {
	if err := s.Engine.AcceptUpgrade(ctx, w.Observation, node); err != nil {
		return err
	}
	s.Log.Info("accepted a server after pg_upgrade; its rows will be compared when the maintenance ends", "node", node)
	s.Passes.Now()
	return nil
}

// markBacklog records on a provider the LSN from which a subscriber that is absent or lagging has not confirmed its
// WAL.
func (s *Scheduler) markBacklog(ctx context.Context, of planner.Backlog) error {
	if of.Delayed {
		return s.Engine.OweDelayed(ctx, of.On, of.Node, of.From)
	}
	return s.Engine.OweBacklog(ctx, of.On, of.Node, of.From)
}

// stopStreaming sets streaming = off on a subscription of this node, whose apply worker then restarts.
func (s *Scheduler) stopStreaming(ctx context.Context, subscription string) error {
	if err := access.StopStreaming(ctx, s.Servers[s.Node], subscription); err != nil {
		return err
	}
	s.Log.Info("set streaming = off, because PostgreSQL can stream rows that were rolled back",
		"subscription", subscription)
	s.Passes.Now()
	return nil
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
	if res.Missed {
		tried.Failed(r.Brought(), false, w.Now)
	}
	if err != nil || res.Enabled {
		s.Log.Warn("re-enabling a subscription that the replication extension disabled after an error",
			"node", s.Node, "subscription", r.Subscription.Name, "at", r.Subscription.Progress, "error", err)
	}
}

// noteCrash handles a crash after which a subscriber receives transactions a second time. It records on the server, if
// needed, that the node's rows must be compared, and only then remembers the crash as handled.
func (s *Scheduler) noteCrash(ctx context.Context, crash planner.Crash) error {
	if provider := crash.Subscription.Provider; crash.Mark {
		if err := s.Engine.Owe(ctx, provider, crash.Node, crash.Node); err != nil {
			return err
		}
		s.Log.Warn("a server has crashed and is receiving some transactions a second time; "+
			"all its rows will be compared", "node", crash.Node, "from", provider)
		s.Passes.Now()
	}
	s.Memory.LearnCrash(crash)
	return nil
}

// checkLosses may have to read WAL.
func (s *Scheduler) checkLosses(ctx context.Context, check planner.Check, lost []string) error {
	began := time.Now()
	proof, err := lineage.Mesh{Engine: s.Engine, Servers: s.Servers}.Prove(ctx, check, lost)
	if err != nil {
		return err
	}
	s.Log.Info("a node was checked for lost transactions", "node", check.Node, "timeline", check.Of.Timeline,
		"found", cmp.Or(proof.Lacks, "none"), "not_asked", proof.Unasked, "took", time.Since(began))
	s.Memory.LearnProof(check.Node, proof)
	s.Passes.Now()
	return nil
}

package agent

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/config"
	"healer/executor"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/server/access"
	"healer/internal/primary/ladder"
	"healer/internal/workflow/member"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// applyTurn is how long a migration may wait for its confirmation after an apply worker has failed, because an agent may apply it.
const applyTurn = 15 * time.Second

// followers holds the ladder for the nodes that cannot follow the primary. Plans report to it from their own goroutines.
type followers struct {
	mu     sync.Mutex
	ladder ladder.Ladder
	// copySchema is from the last ladder.Decision.
	copySchema atomic.Bool
	// unblocking has the nodes on which sessions are being ended.
	unblocking sync.Map
}

func (f *followers) with(do func(*ladder.Ladder)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do(&f.ladder)
}

// climb starts what the ladder decides, except its plan for links, which it returns to be run like any other.
func (s *scheduler) climb(ctx context.Context, w planner.World, acts bool) []planner.Case {
	if s.cfg.Writers != config.WritersPrimary {
		return nil
	}
	in := ladder.Input{
		World: w, Primary: s.runEnv.Primary(), Acts: acts && ctx.Err() == nil,
		Migrates: s.cfg.Schema.Triggers && s.cfg.Schema.Heal == config.HealSchema, SchemaChanging: s.table.SchemaChanging(),
	}
	var d ladder.Decision
	s.followers.with(func(l *ladder.Ladder) { d = l.Step(in) })
	s.followers.copySchema.Store(d.CopySchema)
	for _, node := range d.Unblock {
		s.background.Go(func() { s.unblock(ctx, node) })
	}
	s.callOff(ctx, d.CallOff)
	if d.Rebuild != nil {
		s.background.Go(func() { s.refill(ctx, w.Observation, d) })
	}
	if d.Apply == nil {
		return d.Stuck
	}
	return append(d.Stuck, *d.Apply)
}

// linkPlanEnded tells the ladder how a plan has ended, if that is its own.
func (f *followers) linkPlanEnded(p planner.Plan, out executor.Outcome) {
	if len(p.Links) == 0 || p.Links[0].Cause.Kind != topology.CauseApplyError {
		return
	}
	var lasting *topology.Fault
	if out.State == executor.Failed && !out.Replan {
		lasting, _ = errors.AsType[*topology.Fault](out.Err)
	}
	f.with(func(l *ladder.Ladder) { l.Applied(p, lasting) })
}

// schemaPlanEnded tells the ladder how a plan for schema changes has ended. Rows that still differ are worth another try, but
// they count too, because they may differ for ever.
func (f *followers) schemaPlanEnded(p schemachange.Planned, q agreed.Question, out executor.Outcome) {
	failure, _ := errors.AsType[*topology.Fault](out.Err)
	switch {
	case out.State == executor.Healed:
		f.with((*ladder.Ladder).Copied)
	case out.State == executor.Failed && failure != nil && (!out.Replan || failure.Code == topology.FindingUnreceived):
		f.with(func(l *ladder.Ladder) { l.NotCopied(q.Primary, p.Followers(q), failure, time.Now()) })
	}
}

func (s *scheduler) unblock(ctx context.Context, node string) {
	if _, busy := s.followers.unblocking.LoadOrStore(node, true); busy {
		return
	}
	defer s.followers.unblocking.Delete(node)
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	if err := endBlockers(ctx, s.servers[node], s.log); err != nil {
		s.log.Debug("cannot look for sessions that block replication", "node", node, "error", err)
	}
}

func endBlockers(ctx context.Context, on *postgres.Server, log *slog.Logger) error {
	pids, err := access.EndBlockers(ctx, on)
	if len(pids) > 0 {
		log.Warn("terminated sessions whose locks blocked replication from the primary", "node", on.Name(), "pids", pids)
	}
	return err
}

// callOff lets a node confirm commits again. After a failure, the next pass finds the same bars.
func (s *scheduler) callOff(ctx context.Context, bars []ladder.Bar) {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	for _, b := range bars {
		err := s.engine.ForgetMark(ctx, b.On, b.Node, b.Mark)
		s.log.Info("calling off a rebuild that has not changed the node", "node", b.Node, "on", b.On, "error", err)
	}
}

func (s *scheduler) refill(ctx context.Context, obs topology.Observation, d ladder.Decision) {
	out := s.readmit(ctx, obs, d.Rebuild, member.FillOptions{Replace: true, UnlessMoved: d.UnlessMoved, Wipe: true})
	failure, _ := errors.AsType[*topology.Fault](out.Err)
	if failure == nil && out.State == executor.Yielded {
		failure = &topology.Fault{Class: topology.Conflict, Err: errors.New("another plan is running")}
	}
	if failure == nil && out.Err != nil {
		failure = &topology.Fault{Class: topology.ClassOf(out.Err), Err: out.Err}
	}
	s.observer.observe(ctx) // an older observation would still show the node as barred
	ended := ladder.Outcome{Failure: failure, Emptied: out.Member.Emptied, Copied: out.Member.Copied}
	s.followers.with(func(l *ladder.Ladder) { l.Rebuilt(d.Rebuild.Plan.Node, ended, time.Now()) })
	s.passes.now()
}

// forSchemaPlans returns w without the links from the primary, unless the ladder leaves them to the plans for schema changes.
func (s *scheduler) forSchemaPlans(w planner.World) planner.World {
	if s.cfg.Writers == config.WritersPrimary && !s.followers.copySchema.Load() {
		primary := s.runEnv.Primary()
		w.Flows = slices.DeleteFunc(slices.Clone(w.Flows), func(f topology.Flow) bool { return f.Provider == primary })
	}
	return w
}

package reconcile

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
	"healer/internal/agent/observe"
	"healer/internal/data/server/access"
	"healer/internal/primary/ladder"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// followers holds the ladder for the nodes that cannot follow the primary. Plans report to it from their own
// goroutines.
type followers struct {
	mu     sync.Mutex
	ladder ladder.Ladder
	// copySchema is from the last ladder.Decision.
	copySchema atomic.Bool
}

func (f *followers) with(do func(*ladder.Ladder)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do(&f.ladder)
}

// climb starts what the ladder decides, except its plan for links, which it returns to be run like any other.
func (s *Scheduler) climb(ctx context.Context, w planner.World, acts bool) []planner.Case {
	in := ladder.Input{
		World: w, Primary: s.RunEnv.Primary(), Acts: acts && ctx.Err() == nil,
		Migrates:       s.Config.Schema.Triggers && s.Config.Schema.Heal == config.HealSchema,
		SchemaChanging: s.Table.SchemaChanging(),
	}
	if s.Config.Writers != config.WritersPrimary {
		var cases []planner.Case
		s.followers.with(func(l *ladder.Ladder) { cases = l.AmongWriters(in) })
		return cases
	}
	var d ladder.Decision
	s.followers.with(func(l *ladder.Ladder) { d = l.Step(in) })
	s.followers.copySchema.Store(d.CopySchema)
	for _, node := range d.Unblock {
		s.startChore("unblock "+node, func() { s.unblock(ctx, node) })
	}
	s.callOff(ctx, d.CallOff)
	if d.Rebuild != nil {
		s.Go(func() { s.refill(ctx, w, d) })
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

func (s *Scheduler) unblock(ctx context.Context, node string) {
	ctx, cancel := context.WithTimeout(ctx, observe.ReadLimit)
	defer cancel()
	if err := EndBlockers(ctx, s.Servers[node], s.Log); err != nil {
		s.Log.Warn("cannot look for sessions that block replication", "node", node, "error", err)
	}
}

// EndBlockers terminates the sessions whose locks block replication from the primary.
func EndBlockers(ctx context.Context, on *postgres.Server, log *slog.Logger) error {
	pids, err := access.EndBlockers(ctx, on)
	if len(pids) > 0 {
		log.Warn("terminated sessions whose locks blocked replication from the primary",
			"node", on.Name(), "pids", pids)
	}
	return err
}

// callOff lets a node confirm commits again. After a failure, the next pass finds the same bars.
func (s *Scheduler) callOff(ctx context.Context, bars []ladder.Bar) {
	ctx, cancel := context.WithTimeout(ctx, observe.ReadLimit)
	defer cancel()
	for _, b := range bars {
		err := s.Engine.ForgetMark(ctx, b.On, b.Node, b.Mark)
		s.Log.Info("calling off a rebuild that has not changed the node", "node", b.Node, "on", b.On, "error", err)
	}
}

// errReturned ends a rebuild that would leave out a node which can rejoin at once.
var errReturned = &topology.Fault{Class: topology.Conflict, Err: errors.New("the rebuild begins again, because a lost node is back")}

func (s *Scheduler) refill(ctx context.Context, w planner.World, d ladder.Decision) {
	node := d.Rebuild.Plan.Node
	running, end := executor.UntilLost(ctx, observe.ActivePause, func() error {
		still := ladder.Absent(s.Snapshot(), node)
		if slices.ContainsFunc(w.Observation.Names(), func(name string) bool {
			return !slices.Contains(d.Among.Names(), name) && !slices.Contains(still, name)
		}) {
			return errReturned
		}
		return nil
	})
	defer end()
	out := s.readmit(running, d.Among, d.Rebuild, member.FillOptions{Replace: true, UnlessMoved: d.UnlessMoved, Wipe: true})
	failure, _ := errors.AsType[*topology.Fault](out.Err)
	if failure == nil && out.State == executor.Yielded {
		failure = &topology.Fault{Class: topology.Conflict, Err: errors.New("another plan is running")}
	}
	if failure == nil && out.Err != nil {
		failure = &topology.Fault{Class: topology.ClassOf(out.Err), Err: out.Err}
	}
	s.Observe(ctx) // an older observation would still show the node as barred
	ended := ladder.Outcome{Failure: failure, Emptied: out.Member.Emptied, Copied: out.Member.Copied}
	s.followers.with(func(l *ladder.Ladder) { l.Rebuilt(node, ended, time.Now()) })
	s.Passes.Now()
}

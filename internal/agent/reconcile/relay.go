package reconcile

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/events"
	"healer/executor"
	"healer/internal/agent/schedule"
	"healer/internal/workflow"
	"healer/internal/workflow/relay"
	"healer/planner"
	"healer/topology"
)

const (
	// roundPoll is how often a running round of a relay checks whether it has to stop for a recovery.
	roundPoll = 100 * time.Millisecond
	// inspectLimit is the timeout for inspecting the tables before a relay starts.
	inspectLimit = 30 * time.Second
)

// relayTotal adds up the work of the rounds that this agent has run for one relay.
type relayTotal struct {
	events.Healed
	began time.Time
}

// Relay decides after each observation which links to forward through a third node, and runs one round for them: it
// replays what that node has received so far. It has its own loop, because recoveries and comparisons wait for a
// relayed link to catch up just as for any other link.
func (s *Scheduler) Relay(ctx context.Context, newer func() <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-newer():
		}
		w := s.Snapshot()
		reading, cancel := context.WithTimeout(ctx, inspectLimit)
		d, err := workflow.PlanRelay(reading, s.Engine, w, planner.RelayRequest{Notes: s.Table.RelayNotes()})
		cancel()
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot make a plan", "kind", planner.Relay, "error", err)
		}
		s.refuseRelays(d.Refused, w.Now)
		if !d.Plan.Empty() && !s.Snapshot().RouteIsBack(d.Plan) {
			s.runRound(ctx, w, d.Plan)
			s.Passes.Soon()
		}
	}
}

func (s *Scheduler) runRound(ctx context.Context, w planner.World, p planner.Plan) {
	undisturbed, end := executor.UntilLost(ctx, roundPoll, func() error { return s.checkNoNewLoss(w, p) })
	defer end()
	out := workflow.Run(undisturbed, s.RunEnv, workflow.Job{Plan: p, Observation: w.Observation})
	for _, step := range out.Steps {
		log := s.Log.Debug
		if step.State == executor.StepFailed || step.Conflicts != nil || len(p.Relays) == 0 {
			log = s.Log.Warn
		}
		log("step of a relay ended", "step", step.Step.Kind, "provider", step.Step.Node, "subscriber", step.Step.Target,
			"state", step.State, "took", step.Duration, "evidence", step.Evidence, "error", step.Err)
	}
	for i, l := range p.Relays {
		s.concludeRound(l, p.Links[i], out.Relayed[l.Direction()], out.Outcome)
	}
}

// checkNoNewLoss returns an error if a relay's round has to stop because a node was lost, or Healer disabled the
// subscriptions to it, after the round was planned.
func (s *Scheduler) checkNoNewLoss(planned planner.World, p planner.Plan) error {
	now := s.Snapshot()
	loss := slices.ContainsFunc(now.Lost(), func(n string) bool { return !slices.Contains(planned.Lost(), n) }) ||
		slices.ContainsFunc(p.Survivors, now.Fenced) ||
		slices.ContainsFunc(p.Relays, func(l planner.RelayedLink) bool { return !now.MayRelay(l.Direction()) })
	if s.Table.Yields(schedule.RelayRound, schedule.NewNodeLoss, loss, now.Now) {
		return errors.New("a node has just failed or changed state, so Healer handles that first, " +
			"and resumes forwarding the changes of a broken subscription afterwards")
	}
	return nil
}

// concludeRound records the result of a relay's round for one link, and publishes an event when its relay starts or
// ends.
func (s *Scheduler) concludeRound(l planner.RelayedLink, flow topology.Flow, res relay.Result, out executor.Outcome) {
	d := l.Direction()
	if res.Done || res.Failure != nil {
		s.Table.RoundEnded(l, res.Ended, res.Hopeless, res.Failure, time.Now())
	}
	fact := events.Fact{Node: l.Target, Detail: []string{l.Provider, out.Run}}
	total := s.relayTotals[d]
	if total == nil || l.Begin != "" {
		total = &relayTotal{began: out.Started}
		s.relayTotals[d] = total
	}
	total.TransactionsApplied += res.Transactions
	total.RowsRepaired += res.Repaired
	if l.Begin != "" && res.Marked && !res.Ended {
		s.Log.Warn("a broken replication link is being relayed through a third node",
			"link", d.String(), "via", l.Source, "cause", l.Begin)
		fact.Kind = events.LinkRelayed
		s.Reporter.Report(fact, flow)
	}
	if !res.Ended {
		return
	}
	delete(s.relayTotals, d)
	s.Log.Info("replication link is no longer relayed through a third node",
		"link", d.String(), "connected", res.Connected, "transactions", total.TransactionsApplied)
	if res.Connected {
		total.Links = topology.Flows{flow}
		total.Run = out.Run
		total.DurationMS = time.Since(total.began).Milliseconds()
		fact.Kind = events.LinkHealed
		s.Reporter.Report(fact, total.Healed)
	}
}

// refuseRelays records why links cannot be relayed, and publishes the new refusals that need an operator.
func (s *Scheduler) refuseRelays(refused map[planner.Direction]*planner.Refusal, now time.Time) {
	for _, d := range s.Table.RefuseRelays(refused, now) {
		p := planner.Plan{
			ID: d.PlanID(s.Config.Cluster), Kind: planner.Link, Cluster: s.Config.Cluster, Node: d.Subscriber,
		}
		r := refused[d]
		s.Log.Warn("cannot relay a broken replication link through a third node",
			"link", d.String(), "reason", r.Reason, "why", r.Why, "remedy", r.Remedy)
		s.Reporter.Send(executor.Refused(s.Node, now, p, r))
	}
}

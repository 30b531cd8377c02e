package agent

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/api"
	"healer/events"
	"healer/executor"
	"healer/internal/workflow"
	"healer/internal/workflow/relay"
	"healer/planner"
	"healer/topology"
)

const (
	// roundPoll is how often a round checks whether it has to make way for a recovery.
	roundPoll = 100 * time.Millisecond
	// inspectLimit bounds the reading of tables before a relay begins.
	inspectLimit = 30 * time.Second
)

// relays is the state of the loop that relays links. Only refusals is read by others.
type relays struct {
	notes planner.RelayNotes
	// totals are what this agent's rounds of each relay have done.
	totals map[planner.Direction]*relayTotal

	mu       sync.Mutex
	refusals map[planner.Direction]api.Refusal
}

type relayTotal struct {
	events.Healed
	began time.Time
}

// relay decides about relays after each observation, and runs their rounds. It has a loop of its own, because
// recoveries and comparisons wait for relayed links like for any other.
func (a *Agent) relay(ctx context.Context) {
	a.relays.notes, a.relays.totals = planner.RelayNotes{}, map[planner.Direction]*relayTotal{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.view.newer():
		}
		w := a.world(a.view.observation())
		reading, cancel := context.WithTimeout(ctx, inspectLimit)
		d, err := workflow.PlanRelay(reading, a.engine, w, planner.RelayRequest{Notes: a.relays.notes})
		cancel()
		if err != nil && ctx.Err() == nil {
			a.log.Warn("cannot plan", "kind", planner.Relay, "error", err)
		}
		a.refuseRelays(d.Refused, w.Now)
		if !d.Plan.Empty() && !a.world(a.view.observation()).RouteIsBack(d.Plan) {
			a.runRound(ctx, w, d.Plan)
			a.passSoon()
		}
	}
}

func (a *Agent) runRound(ctx context.Context, w planner.World, p planner.Plan) {
	undisturbed, end := executor.UntilLost(ctx, roundPoll, func() error { return a.disturbed(w, p) })
	defer end()
	out := workflow.Run(undisturbed, a.env(), workflow.Job{Plan: p, Observation: w.Observation})
	for _, s := range out.Steps {
		log := a.log.Debug
		if s.State == executor.StepFailed || s.Conflicts != nil || len(p.Relays) == 0 {
			log = a.log.Warn
		}
		log("step of a relay ended", "step", s.Step.Kind, "provider", s.Step.Node, "subscriber", s.Step.Target,
			"state", s.State, "took", s.Duration, "evidence", s.Evidence, "error", s.Err)
	}
	for i, l := range p.Relays {
		a.concludeRound(l, p.Links[i], out.Relayed[l.Direction()], out.Outcome)
	}
}

// disturbed is an error if a node was lost or fenced off since a round was planned.
func (a *Agent) disturbed(planned planner.World, p planner.Plan) error {
	now := a.world(a.view.observation())
	if slices.ContainsFunc(now.Lost(), func(n string) bool { return !slices.Contains(planned.Lost(), n) }) ||
		slices.ContainsFunc(p.Survivors, now.Fenced) ||
		slices.ContainsFunc(p.Relays, func(l planner.RelayedLink) bool { return !now.MayRelay(l.Direction()) }) {
		return errors.New("the plan for a node comes first")
	}
	return nil
}

// concludeRound notes how a round went for a link, and publishes the beginning and the end of its relay.
func (a *Agent) concludeRound(l planner.RelayedLink, flow topology.Flow, res relay.Result, out executor.Outcome) {
	d := l.Direction()
	if res.Done || res.Failure != nil {
		a.relays.notes.Ran(l, res.Ended, res.Failure, time.Now())
	}
	fact := events.Fact{Cluster: a.cfg.Cluster, Node: l.Target, Detail: []string{l.Provider, out.Run}}
	total := a.relays.totals[d]
	if total == nil || l.Begin != "" {
		total = &relayTotal{began: out.Started}
		a.relays.totals[d] = total
	}
	total.TransactionsApplied += res.Transactions
	total.RowsRepaired += res.Repaired
	if l.Begin != "" && res.Marked && !res.Ended {
		a.log.Warn("link is relayed", "link", d.String(), "via", l.Source, "cause", l.Begin)
		fact.Kind = events.LinkRelayed
		a.report(fact, flow)
	}
	if !res.Ended {
		return
	}
	delete(a.relays.totals, d)
	a.log.Info("relay has ended", "link", d.String(), "connected", res.Connected, "transactions", total.TransactionsApplied)
	if res.Connected {
		total.Links, total.Run, total.DurationMS = topology.Flows{flow}, out.Run, time.Since(total.began).Milliseconds()
		fact.Kind = events.LinkHealed
		a.report(fact, total.Healed)
	}
}

// refuseRelays keeps the refusals for the status, and publishes the new ones that need a person.
func (a *Agent) refuseRelays(refused map[planner.Direction]*planner.Refusal, now time.Time) {
	all := map[planner.Direction]api.Refusal{}
	for d, r := range refused {
		p := planner.Plan{ID: d.PlanID(a.cfg.Cluster), Kind: planner.Link, Cluster: a.cfg.Cluster, Node: d.Subscriber}
		all[d] = api.Refusal{Subject: d.Subscriber, Reason: string(r.Reason), Node: r.Node, Why: r.Why, Remedy: r.Remedy, Wait: r.Wait}
		if was := a.relays.refusals[d]; !r.Wait && (was.Wait || was.Reason != string(r.Reason)) {
			a.log.Warn("link is not relayed", "link", d.String(), "reason", r.Reason, "why", r.Why, "remedy", r.Remedy)
			a.publish(executor.Refused(a.node, now, p, r))
		}
	}
	a.relays.mu.Lock()
	defer a.relays.mu.Unlock()
	a.relays.refusals = all
}

// refused are the current refusals, as the status shows them.
func (r *relays) refused() []api.Refusal {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.refusals), func(a, b api.Refusal) int { return strings.Compare(a.Subject+a.Why, b.Subject+b.Why) })
}

package agent

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/api"
	"healer/events"
	"healer/executor"
	"healer/internal/workflow"
	"healer/planner"
	"healer/topology"
)

// linkPlans are the plans for stopped links. They run beside the reconcile loop: a recovery may be waiting
// for just such a link, and must not itself wait for one.
type linkPlans struct {
	mu sync.Mutex
	// cases are those of the last decision.
	cases []planner.Case
	// All of these are by the plan's id. stops are what runs of any agent have stopped at.
	running   map[string]planner.Plan
	attempts  planner.Attempts
	stops     map[string]planner.Refusal
	published map[string]planner.Reason
}

func newLinkPlans() *linkPlans {
	return &linkPlans{
		running: map[string]planner.Plan{}, attempts: planner.Attempts{}, stops: map[string]planner.Refusal{}, published: map[string]planner.Reason{},
	}
}

// healLinks carries out the decision about links, without waiting for the runs.
func (a *Agent) healLinks(ctx context.Context, w planner.World, d planner.Decision) {
	a.linkPlans.decided(d.Links, w)
	for _, c := range d.Links {
		if d.Acts && a.linkPlans.newlyRefused(c) {
			a.publishRefusal(c.Plan, c.Refusal)
		}
		if c.Run && ctx.Err() == nil && a.linkPlans.begin(c.Plan, w.Now) {
			a.loops.Go(func() {
				a.linkPlans.ended(c.Plan, workflow.Run(ctx, a.env(), a.job(c.Trigger, c.Plan, w.Observation)).Outcome)
				a.passNow()
			})
		}
	}
}

// forgetLinkAfter is how long the failures of a plan are remembered once it is not asked for. After each
// attempt it takes a while until its link is found stopped again.
const forgetLinkAfter = 5 * time.Minute

// decided takes the cases of a decision, and forgets the plans that are over.
func (l *linkPlans) decided(cases []planner.Case, w planner.World) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cases = cases
	over := func(id string) bool {
		asked := slices.ContainsFunc(cases, func(c planner.Case) bool { return c.Plan.ID == id })
		return !asked && w.Now.Sub(l.attempts[id].Next) > forgetLinkAfter
	}
	maps.DeleteFunc(l.stops, func(id string, _ planner.Refusal) bool { return over(id) })
	maps.DeleteFunc(l.published, func(id string, _ planner.Reason) bool { return over(id) })
	maps.DeleteFunc(l.attempts, func(id string, _ planner.Attempt) bool { return over(id) || w.Orders.Retry })
}

// newlyRefused reports whether the case has a refusal that is not published yet.
func (l *linkPlans) newlyRefused(c planner.Case) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.Refusal == nil || l.published[c.Plan.ID] == c.Refusal.Reason {
		return false
	}
	l.published[c.Plan.ID] = c.Refusal.Reason
	return true
}

// begin registers a run, unless another one is at work on one of its links, or has failed since the decision.
func (l *linkPlans) begin(p planner.Plan, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, other := range l.running {
		if slices.ContainsFunc(p.Links, func(f topology.Flow) bool {
			_, shared := other.Links.Of(f.Provider, f.Subscriber)
			return shared
		}) {
			return false
		}
	}
	if !l.attempts.Due(p.ID, now) {
		return false
	}
	l.running[p.ID] = p
	return true
}

// ended records when the plan may run again. Even a success is followed by a pause, because a pass may be
// deciding on what it has read before.
func (l *linkPlans) ended(p planner.Plan, out executor.Outcome) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.running, p.ID)
	delete(l.stops, p.ID)
	if out.State == executor.Healed {
		l.attempts.Succeeded(p.ID)
	}
	lasting := out.State == executor.Failed && !out.Replan
	l.attempts.Failed(p.ID, !lasting, time.Now())
	if f, ok := errors.AsType[*topology.Fault](out.Err); ok && lasting && f.Err != nil {
		l.stops[p.ID] = planner.Refusal{Reason: planner.Reason(f.Code), Node: f.Node, Why: f.Err.Error(), Remedy: f.Hint}
	}
}

// follow notes what the runs of other agents have stopped at.
func (l *linkPlans) follow(e events.Event) {
	var d events.Failed
	if e.Kind() != events.RecoveryFailed || json.Unmarshal(e.Data, &d) != nil || d.Plan != string(planner.Link) || d.Retry {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stops[e.Recovery].Reason != planner.Reason(d.Reason) {
		l.stops[e.Recovery] = planner.Refusal{Reason: planner.Reason(d.Reason), Node: d.On, Why: d.Error, Remedy: d.Hint}
		l.attempts.Failed(e.Recovery, false, e.Time)
	}
}

func (l *linkPlans) tried() planner.Attempts {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.attempts)
}

func (l *linkPlans) runs(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, running := l.running[id]
	return running
}

// current are the cases of the last decision, each with what refuses it or has stopped its last run.
func (l *linkPlans) current() []planner.Case {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := slices.Clone(l.cases)
	for i, c := range out {
		if stop, stopped := l.stops[c.Plan.ID]; stopped && c.Refusal == nil {
			out[i].Refusal = &stop
		}
	}
	return out
}

// refusals are those of the current cases, as the status shows them.
func (l *linkPlans) refusals() (out []api.Refusal) {
	for _, c := range l.current() {
		if c.Refusal != nil {
			out = append(out, *planOf(c.Plan, c.Refusal).Refusal)
		}
	}
	return out
}

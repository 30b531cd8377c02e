package agent

import (
	"context"
	"time"

	"healer/control"
	"healer/events"
	"healer/internal/health/flow"
	"healer/internal/workflow/link"
	"healer/postgres"
)

func (a *Agent) openFlows(context.Context, Options) error {
	a.flows = flow.New(flow.Options{Mesh: a.engine, Blocker: link.Blocker(a.engine, a.servers, a.log)})
	return nil
}

// watchFlows judges the links after each observation. It has a loop of its own, so that the search
// for a cause never delays a recovery.
func (a *Agent) watchFlows(ctx context.Context) {
	for {
		newer := a.view.newer()
		for _, c := range a.flows.Look(ctx, a.world(a.view.observation()), a.maintained()...) {
			a.reportFlow(c)
			a.passNow()
		}
		if a.flows.Watchful() {
			a.passSoon()
		}
		// Passes may follow each other at once, and pulses so close together would show no work.
		if postgres.Pause(ctx, activePause/2) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-newer:
		}
	}
}

// maintained are the nodes under maintenance.
func (a *Agent) maintained() (nodes []string) {
	for _, e := range a.control.Active(time.Now()) {
		if e.Kind == control.Maintenance {
			nodes = append(nodes, e.Subject)
		}
	}
	return nodes
}

// reportFlow publishes a change. Every agent that reads both nodes does, and the stream keeps one.
func (a *Agent) reportFlow(c flow.Change) {
	f := c.Flow
	log := a.log.With("provider", f.Provider, "subscriber", f.Subscriber, "subscription", f.Subscription)
	fact := events.Fact{Cluster: a.cfg.Cluster, Kind: events.LinkRestored, Node: f.Subscriber, Detail: []string{f.Provider, c.At.String()}}
	if c.Restored {
		log.Info("link delivers again")
	} else {
		log.Warn("link has stopped", "cause", f.Cause.Kind, "why", f.Cause.Detail, "remedy", f.Cause.Remedy)
		fact.Kind, fact.Detail = events.LinkStalled, append(fact.Detail, string(f.Cause.Kind))
	}
	a.report(fact, f)
}

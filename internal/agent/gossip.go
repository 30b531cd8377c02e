package agent

import (
	"context"
	"fmt"
	"sync"
	"time"

	"healer/config"
	"healer/detector"
	"healer/detector/gossip"
	"healer/events"
	"healer/internal/agent/observe"
	"healer/internal/agent/orders"
	"healer/internal/codes"
	"healer/internal/data/server/access"
	"healer/postgres"
	"healer/postgres/probe"
)

// onConflict is called when two agents use the same name. If this agent is the one that gossip has refused, it stops,
// because it could only do harm. Otherwise it publishes an event.
func (a *agent) onConflict(k gossip.Conflict) {
	if a.gossip.Status().Refused {
		a.fail(codes.New("name_in_use").On(k.Name).Conflict().
			Remedyf("run only one agent per node: stop the other agent, or correct --node for this one; "+
				"if %s has moved to this host, wait until its old agent has stopped", k.Name).
			Errorf("another agent, at %s and running since %s, already uses the name %s",
				k.Holder.Addr, k.Holder.Since.UTC().Format(time.RFC3339), k.Name))
		return
	}
	a.reporter.Report(events.Fact{
		Kind: events.AgentRefused, Node: k.Name, Detail: []string{k.Refused.ID},
	}, events.SecondAgent{
		Node: k.Name, Holder: k.Holder.Addr, HolderSince: k.Holder.Since, Refused: k.Refused.Addr,
		RefusedSince: k.Refused.Since,
	})
}

// fail stops the agent with an error. Only the first error is kept.
func (a *agent) fail(err error) {
	select {
	case a.fatal <- err:
	default:
	}
}

// openDetector starts gossip and probes.
func (a *agent) openDetector(ctx context.Context) error {
	d := a.Config.Detection
	var peers []gossip.Member
	for _, m := range a.Config.Members() {
		peers = append(peers, gossip.Member{Name: m.Name, Addr: m.Gossip})
	}
	probers := map[string]detector.Prober{}
	for _, n := range a.Config.Nodes {
		p, err := probe.New(n.DSN)
		if err != nil {
			return fmt.Errorf("node %s: %w", n.Name, err)
		}
		probers[n.Name] = a.yieldToShutdown(ctx, n, p)
	}
	var err error
	a.gossip, err = gossip.New(gossip.Config{
		Self: a.Node, Cluster: a.Config.Cluster, Members: peers, Build: a.Version,
		Bind: a.listenAddrs.gossip.Bind, Reached: a.listenAddrs.gossip.Reached,
		ProbeInterval: d.Gossip.ProbeInterval, ProbeTimeout: d.Gossip.ProbeTimeout, GossipInterval: d.Gossip.Interval,
		KeyFile: a.Config.Gossip.Keys, OnConflict: a.onConflict, Control: a.control, Logs: a.memory.Ends,
		Ballots:   a.member,
		Providers: a.engine, Log: a.Log,
	})
	if err != nil {
		return err
	}
	a.detector, err = detector.New(detector.Options{
		Self: a.Node, Members: a.Config.Names(), Probers: probers, Gossip: a.gossip,
		Rules: detector.Rules{
			Quorum: detector.Quorum(d.Quorum), SilentAfter: d.SilentAfter,
			EvidenceTTL: d.EvidenceTTL, StartupGrace: d.StartupGrace, FailoverGrace: d.FailoverGrace,
			Witnesses: a.Config.WitnessNames(),
			FlapAfter: d.FlapAfter, FlapWindow: d.FlapWindow, HoldDown: d.HoldDown, HoldDownMax: d.HoldDownMax,
			Fixed: detector.Fixed(d.Fixed),
		},
		Suspended: func() map[string]detector.Suspension { return orders.Suspended(a.control) }, OnAgents: a.passes.Now,
		Timing: detector.Timing{ProbeInterval: d.ProbeInterval, ProbeTimeout: d.ProbeTimeout},
		Prior:  a.memory.Lives(), Log: a.Log.With("component", "detector"),
	})
	if err != nil {
		return err
	}
	a.role.Gossip = a.gossip
	a.role.Detector = a.detector
	if err := a.detector.Start(ctx); err != nil {
		return err
	}
	// An agent announces a planned stop. Otherwise the other agents would count it as a member that has gone silent.
	a.onClose("detector", a.detector.Leave)
	return nil
}

// yieldToShutdown watches for the shutdown of a node's server until the agent closes. It returns the prober to use in
// place of p.
func (a *agent) yieldToShutdown(ctx context.Context, n config.Node, p detector.Prober) detector.Prober {
	y := &observe.YieldingProber{Prober: p}
	watch := access.New(a.servers[n.Name], n.DSN).WatchShutdown()
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { y.Watch(ctx, watch, a.Log.With("node", n.Name)) })
	a.onClose("watch for the shutdown of "+n.Name, func(context.Context) error {
		cancel(postgres.ErrUnwanted)
		watching.Wait()
		return nil
	})
	return y
}

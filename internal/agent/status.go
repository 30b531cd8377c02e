package agent

import (
	"context"
	"slices"
	"time"

	"healer/api"
	"healer/control"
	"healer/detector"
	"healer/internal/health"
	"healer/topology"
)

// Status implements api.Source from the last observation, which is about a second old.
func (a *Agent) Status(ctx context.Context) api.Status {
	a.fresh(ctx)
	obs, at, current, last, refusals := a.view.snapshot()
	s := api.Status{
		Cluster: a.cfg.Cluster, Agent: a.node, Mode: string(a.cfg.Mode), Version: a.version, At: at,
		Control: a.control.Active(time.Now()), Current: current, Last: last, Refusals: append(refusals, a.linkPlans.refusals()...),
		Slots: slotsOf(obs, a.cfg.Slots.WarnBytes, a.cfg.History.MaxBytes), Progress: progressOf(obs, a.lags),
		Feeds: feedsOf(obs), Providers: a.memory.providers(), HeldRepairs: a.repairs.Held(),
	}
	s.Control = slices.DeleteFunc(s.Control, func(e control.Entry) bool { return e.Kind == control.RepairHold }) // no operator's order
	_, s.Paused = a.control.Get(control.Pause, "", time.Now())
	agents, verdicts, builds := a.detector.Agents(), a.detector.Verdicts(), a.gossip.Builds()
	w := a.world(obs)
	s.Links, s.Refusals = w.Flows.WithRelayed(obs), append(s.Refusals, a.relays.refused()...)
	unsent, findings := w.Unsent(), health.ByNode(a.facts.of(w))
	for _, v := range verdicts {
		state, _ := obs.Node(v.Node)
		state.Findings = findings[v.Node]
		n := nodeOf(v, state, slices.Contains(agents, v.Node))
		n.Uncompared, n.Joining = uncompared(v.Node, obs), obs.Rebuilding(v.Node)
		n.Unsent, n.AgentVersion = unsent[v.Node], builds[v.Node]
		if end := a.memory.ends.of(v.Node); end.Flushed != 0 {
			n.LogEnd = &end
		}
		s.Nodes = append(s.Nodes, n)
	}
	s.RoundTrips = roundTripsOf(a.detector.Paths())
	s.Verification = a.verificationOf()
	s.Witnesses = witnessesOf(a.cfg.WitnessNames(), agents, builds)
	if a.capped() {
		s.Advice = cappedText
	}
	bus := a.bus.Status()
	s.NATS = api.NATS{Connected: bus.Connected, Problem: bus.Problem, StreamReady: bus.StreamReady, OutboxDepth: bus.Pending}
	if a.broker != nil {
		s.NATS.Refused = a.broker.Refused()
	}
	s.Gossip = gossipOf(a.gossip.Status(), time.Now())
	for _, h := range a.hooks.Status() {
		s.Hooks = append(s.Hooks, api.Hook(h))
	}
	s.AgentFindings = a.checks.findings()
	for _, c := range a.certificates {
		s.Certificates = append(s.Certificates, c.status())
	}
	s.State, s.Reasons = api.Assess(s)
	return s
}

// roundTripsOf are the detector's paths as the API shows them.
func roundTripsOf(paths []detector.Path) (out []api.RoundTrip) {
	shown := func(d time.Duration) api.Duration { return api.Duration(d.Round(time.Microsecond)) }
	for _, p := range paths {
		out = append(out, api.RoundTrip{
			Agent: p.Observer, Node: p.Subject, Time: shown(p.RoundTrip.Time), Variation: shown(p.RoundTrip.Variation),
			SilentAfter: api.Duration(p.SilentAfter.Round(time.Millisecond)),
		})
	}
	return out
}

// uncompared are the nodes whose gaps were carried while this one was away.
func uncompared(node string, obs topology.Observation) (origins []string) {
	for _, n := range obs.Nodes {
		for _, o := range n.OwedTo(node) {
			origins = append(origins, o.Origin)
		}
	}
	slices.Sort(origins)
	return slices.Compact(origins)
}

func nodeOf(v detector.Verdict, n topology.NodeState, agent bool) api.Node {
	_, blocked := n.Blocked()
	out := api.Node{
		Name: v.Node, Life: string(v.Life), Reason: v.Reason, Since: v.At, AgentAlive: agent,
		Reachable: n.Reachable, Problem: n.Problem, Ready: n.Reachable && !blocked,
		Findings: n.Findings, Version: n.Version, Subscriptions: []api.Subscription{},
		Unwatched: v.Unwatched, Conditions: conditionsOf(v),
	}
	if v.HoldDown > 0 {
		out.Flapping = &api.Flapping{Failures: len(v.Failures), HoldDown: api.Duration(v.HoldDown), Held: v.Held}
	}
	for _, sub := range n.Subscriptions {
		fenced := slices.ContainsFunc(n.Fences, func(f topology.Fence) bool { return f.Subscription == sub.Name })
		out.Subscriptions = append(out.Subscriptions, api.Subscription{
			Name: sub.Name, Provider: sub.Provider, Enabled: sub.Enabled, Worker: sub.Worker, Fenced: fenced, TakenOver: string(sub.Takeover.Cause),
			RelayedVia: sub.Takeover.Via,
		})
	}
	return out
}

// progressOf lists the progress of each node for each origin.
func progressOf(obs topology.Observation, behind *lags) []api.Progress {
	rows := []api.Progress{}
	for _, origin := range obs.Nodes {
		var newest topology.LSN
		first := len(rows)
		for _, n := range obs.Nodes {
			sub, ok := n.From(origin.Name)
			if !ok {
				continue
			}
			newest = max(newest, sub.Progress)
			p := api.Progress{Origin: origin.Name, Node: n.Name, LSN: sub.Progress}
			if p.LSN == 0 {
				p.Confirmed = max(sub.Copied, behind.confirmed(origin.Name, n.Name))
			}
			if lag, known := behind.of(origin.Name, n.Name); known {
				p.Lag = (*api.Duration)(&lag)
			}
			rows = append(rows, p)
		}
		for i := first; i < len(rows); i++ {
			rows[i].Missing = uint64(newest - min(newest, max(rows[i].LSN, rows[i].Confirmed)))
		}
	}
	return rows
}

func feedsOf(obs topology.Observation) []api.Feed {
	rows := []api.Feed{}
	for _, n := range obs.Nodes {
		for _, s := range n.Slots {
			if s.Kind == topology.SlotMesh {
				rows = append(rows, api.Feed{Node: n.Name, For: s.To, Name: s.Name})
			}
		}
	}
	return rows
}

// slotsOf lists the slots. A history slot is not at risk within its window.
func slotsOf(obs topology.Observation, warn, window int64) []api.Slot {
	rows := []api.Slot{}
	for _, n := range obs.Nodes {
		for _, s := range n.Slots {
			if s.Kind == topology.SlotForeign {
				continue
			}
			rows = append(rows, api.Slot{
				Node: n.Name, For: s.To, Name: s.Name, Kind: s.Kind, Confirmed: s.Confirmed,
				RetainedBytes: s.RetainedBytes, WALStatus: s.WALStatus,
				AtRisk: s.RetainedBytes >= warn && (s.Kind != topology.SlotHistory || s.RetainedBytes > window),
				Lag:    uint64(max(n.Flushed, s.Confirmed) - s.Confirmed),
			})
		}
	}
	return rows
}

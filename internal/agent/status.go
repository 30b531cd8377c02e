package agent

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/singleflight"

	"healer/api"
	"healer/config"
	"healer/control"
	"healer/detector"
	"healer/detector/gossip"
	"healer/events/natsbus"
	"healer/internal/agent/hooks"
	"healer/internal/agent/schedule"
	"healer/internal/data/repair/repairs"
	"healer/internal/health"
	"healer/internal/primary/ladder"
	"healer/planner"
	"healer/topology"
)

// statusSource builds the status from the state of the agent's components.
type statusSource struct {
	*env
	version  string
	observer *observer
	orders   *orders
	table    *schedule.Table
	history  *history
	comparer *comparer
	repairs  *repairs.Gate
	checks   *selfChecks
	role     *roleDriver

	control      *control.Store
	detector     *detector.Detector
	gossip       *gossip.Gossip
	bus          *natsbus.Bus
	broker       *natsbus.Server
	hooks        *hooks.Hooks
	certificates []endpointCertificate

	// marks is for lateRows.
	marks singleflight.Group
}

// Status implements api.Source from the last observation, which is about a second old.
func (src *statusSource) Status(ctx context.Context) api.Status {
	late := src.lateRows(ctx, src.observer.view.observation())
	src.observer.fresh(ctx)
	obs, at := src.observer.view.snapshot()
	current, last := src.history.shown()
	s := api.Status{
		Cluster: src.cfg.Cluster, Agent: src.node, Mode: string(src.cfg.Mode), Version: src.version, At: at,
		Control: src.control.Active(time.Now()), Current: current, Last: last, Refusals: refusalsOf(src.table, obs),
		Slots: slotsOf(obs, src.cfg.Slots.WarnBytes, src.cfg.History.MaxBytes), Progress: progressOf(obs, src.observer.lags),
		Feeds: feedsOf(obs), Providers: src.observer.memory.providers(), HeldRepairs: src.repairs.Held(),
	}
	// Holds are not operators' orders.
	s.Control = slices.DeleteFunc(s.Control, func(e control.Entry) bool { return e.Kind == control.RepairHold })
	_, s.Paused = src.control.Get(control.Pause, "", time.Now())
	agents, builds, w := src.detector.Agents(), src.gossip.Builds(), src.observer.world(obs)
	s.Links, s.Nodes = w.Flows.WithRelayed(obs), src.nodes(w, late, agents, builds)
	s.RoundTrips = roundTripsOf(src.detector.Paths())
	s.Verification = src.comparer.verificationOf()
	s.Witnesses = witnessesOf(src.cfg.WitnessNames(), agents, builds)
	if src.orders.adviceOnly() {
		s.Advice = adviceOnlyText
	}
	s.Primary = src.role.status()
	s.Primary.Takeover = takeoverTime(s.Primary.Node, obs, src.observer.lags)
	src.addOwn(&s)
	s.State, s.Reasons = api.Assess(s)
	return s
}

// nodes describes each node. late is from lateRows, agents are the running agents, and builds their versions.
func (src *statusSource) nodes(w planner.World, late map[string][]topology.Finding, agents []string, builds map[string]string) (out []api.Node) {
	obs, unsent, findings := w.Observation, w.Unsent(), health.ByNode(src.observer.facts.of(w))
	for _, v := range src.detector.Verdicts() {
		state, _ := obs.Node(v.Node)
		state.Findings = append(findings[v.Node], late[v.Node]...)
		n := nodeOf(v, state, slices.Contains(agents, v.Node))
		n.Joining = obs.Rebuilding(v.Node) || ladder.Begun(obs, v.Node)
		if w.ComparisonPending(v.Node) {
			n.Uncompared = uncompared(v.Node, obs)
		}
		n.Unsent, n.AgentVersion = unsent[v.Node], builds[v.Node]
		if end := src.observer.memory.ends.of(v.Node); end.Flushed != 0 {
			n.LogEnd = &end
		}
		out = append(out, n)
	}
	return out
}

// addOwn adds the state of the agent's own servers and connections.
func (src *statusSource) addOwn(s *api.Status) {
	bus := src.bus.Status()
	s.NATS = api.NATS{Connected: bus.Connected, Problem: bus.Problem, StreamReady: bus.StreamReady, OutboxDepth: bus.Pending}
	if src.broker != nil {
		s.NATS.Refused = src.broker.Refused()
	}
	s.Gossip = gossipOf(src.gossip.Status(), time.Now())
	s.Hooks = src.hooks.Status()
	s.AgentFindings = slices.Concat(src.checks.findings(), src.observer.disk.reading().filling, src.role.answer.Load().Findings)
	s.WALUnlimited = src.observer.disk.reading().unlimited
	for _, c := range src.certificates {
		s.Certificates = append(s.Certificates, c.status())
	}
}

// withOthers returns a function that fetches the status of every agent that answers, in the order of the configuration file.
func (src *statusSource) withOthers(ask func(context.Context, *config.Config) map[string]api.Status) func(context.Context) []api.Status {
	const limit = 3 * time.Second
	return func(ctx context.Context) (all []api.Status) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		answers := ask(ctx, src.cfg)
		answers[src.node] = src.Status(ctx) // directly, because this agent's API may be what is broken
		for _, m := range src.cfg.Members() {
			if s, ok := answers[m.Name]; ok {
				all = append(all, s)
			}
		}
		return all
	}
}

// witnessesOf describes the witnesses for the status.
func witnessesOf(names, alive []string, builds map[string]string) []api.Witness {
	var out []api.Witness
	for _, n := range names {
		out = append(out, api.Witness{Name: n, AgentAlive: slices.Contains(alive, n), AgentVersion: builds[n]})
	}
	return out
}

// conditionsOf describes the conditions that the detector has found on a node.
func conditionsOf(v detector.Verdict) []api.Condition {
	var out []api.Condition
	for _, m := range detector.Conditions() {
		if slices.Contains(v.Findings, m.Condition) {
			out = append(out, api.Condition{Code: string(m.Condition), Severity: m.Severity, Text: m.Text, Leads: m.Leads})
		}
	}
	return out
}

// roundTripsOf converts the detector's round-trip times for the API.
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

// uncompared returns the origins whose gaps were replayed while this node was away, so that its rows still have to be compared.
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

// slotsOf lists the slots. A history slot does not count as at risk while it retains no more than window bytes.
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

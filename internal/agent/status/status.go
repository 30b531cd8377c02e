// Package status answers the API's questions about the cluster and the agent.
package status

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
	"healer/internal/agent/facts"
	"healer/internal/agent/history"
	"healer/internal/agent/hooks"
	"healer/internal/agent/memory"
	"healer/internal/agent/observe"
	"healer/internal/agent/orders"
	"healer/internal/agent/questions"
	"healer/internal/agent/schedule"
	"healer/internal/data/repair/repairs"
	"healer/internal/health"
	"healer/internal/primary/ladder"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Source builds the status from the state of the agent's components.
type Source struct {
	Config       *config.Config
	Node         string
	Version      string
	Engine       *engine.Engine
	Servers      map[string]*postgres.Server
	Observer     *observe.Observer
	View         *observe.View
	Lags         *observe.Lags
	Memory       *memory.Memory
	Facts        *facts.Facts
	Disk         *facts.WALDisk
	Orders       *orders.Orders
	Table        *schedule.Table
	History      *history.History
	Repairs      *repairs.Gate
	Verification func() *api.Verification
	Primary      func() *api.Primary
	// Findings returns the problems that only this agent knows.
	Findings func() []topology.Finding

	Control      *control.Store
	Detector     *detector.Detector
	Gossip       *gossip.Gossip
	Bus          *natsbus.Bus
	Broker       *natsbus.Server
	Hooks        *hooks.Hooks
	Certificates []Certificate

	// marks is for lateRows.
	marks singleflight.Group
}

// Status implements api.Source from the last observation, which is about a second old.
func (src *Source) Status(ctx context.Context) api.Status {
	late := src.lateRows(ctx, src.View.Observation())
	src.Observer.Refresh(ctx)
	obs, at := src.View.Latest()
	current, last := src.History.Shown()
	s := api.Status{
		Cluster: src.Config.Cluster, Agent: src.Node, Mode: string(src.Config.Mode), Version: src.Version, At: at,
		Control: src.Control.Active(time.Now()), Current: current, Last: last,
		Refusals: questions.Refusals(src.Table, obs),
		Slots:    slotsOf(obs, src.Config.Slots.WarnBytes, src.Config.History.MaxBytes),
		Progress: progressOf(obs, src.Lags),
		Feeds:    feedsOf(obs), Providers: src.Memory.Providers(), HeldRepairs: src.Repairs.Held(),
	}
	// Holds are not operators' orders.
	s.Control = slices.DeleteFunc(s.Control, func(e control.Entry) bool { return e.Kind == control.RepairHold })
	_, s.Paused = src.Control.Get(control.Pause, "", time.Now())
	agents := src.Detector.Agents()
	builds := src.Gossip.Builds()
	w := src.Observer.World(obs)
	s.Links = w.Flows.WithRelayed(obs)
	s.Nodes = src.nodes(w, late, agents, builds)
	s.RoundTrips = roundTripsOf(src.Detector.Paths())
	s.Verification = src.Verification()
	s.Witnesses = witnessesOf(src.Config.WitnessNames(), agents, builds)
	if src.Orders.AdviceOnly() {
		s.Advice = orders.AdviceOnlyText
	}
	s.Primary = src.Primary()
	s.Primary.Takeover = takeoverTime(s.Primary.Node, obs, src.Lags)
	src.addOwn(&s)
	s.State, s.Reasons = api.Assess(s)
	return s
}

// nodes describes each node. late is from lateRows, agents are the running agents, and builds their versions.
func (src *Source) nodes(w planner.World, late map[string][]topology.Finding, agents []string,
	builds map[string]string,
) (out []api.Node) {
	obs := w.Observation
	unsent := w.Unsent()
	findings := health.ByNode(src.Facts.Of(w))
	for _, v := range src.Detector.Verdicts() {
		state, _ := obs.Node(v.Node)
		state.Findings = append(findings[v.Node], late[v.Node]...)
		n := nodeOf(v, state, slices.Contains(agents, v.Node))
		n.Joining = obs.Rebuilding(v.Node) || ladder.Begun(obs, v.Node)
		if w.ComparisonPending(v.Node) {
			n.Uncompared = uncompared(v.Node, obs)
		}
		n.Unsent = unsent[v.Node]
		n.AgentVersion = builds[v.Node]
		if end := src.Memory.Ends.Of(v.Node); end.Flushed != 0 {
			n.LogEnd = &end
		}
		out = append(out, n)
	}
	return out
}

// WithOthers returns a function that fetches the status of every agent that answers, in the order of the configuration
// file.
func (src *Source) WithOthers(
	ask func(context.Context, *config.Config) map[string]api.Status,
) func(context.Context) []api.Status {
	const limit = 3 * time.Second
	return func(ctx context.Context) (all []api.Status) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		answers := ask(ctx, src.Config)
		answers[src.Node] = src.Status(ctx) // directly, because this agent's API may be what is broken
		for _, m := range src.Config.Members() {
			if s, ok := answers[m.Name]; ok {
				all = append(all, s)
			}
		}
		return all
	}
}

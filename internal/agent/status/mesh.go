package status

import (
	"slices"
	"time"

	"healer/api"
	"healer/detector"
	"healer/internal/agent/observe"
	"healer/topology"
)

// takeoverTime estimates how long a successor would wait for the survivors, each of which first applies what it has
// confirmed: for as long as the hindmost is behind the primary.
func takeoverTime(writer string, obs topology.Observation, behind *observe.Lags) api.Duration {
	var longest time.Duration
	for _, n := range obs.Nodes {
		if sub, _ := n.From(writer); len(sub.Stores) > 0 && !behind.Flows(writer, n.Name) {
			lag, _ := behind.Of(writer, n.Name)
			longest = max(longest, lag)
		}
	}
	return api.Duration(longest.Round(time.Second))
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
			out = append(out, api.Condition{
				Code: string(m.Condition), Severity: m.Severity, Text: m.Text, Leads: m.Leads,
			})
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

// uncompared returns the origins whose gaps were replayed while this node was away, so that its rows still have to be
// compared.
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
			Name: sub.Name, Provider: sub.Provider, Enabled: sub.Enabled, Worker: sub.Worker, Fenced: fenced,
			TakenOver:  string(sub.Takeover.Cause),
			RelayedVia: sub.Takeover.Via,
		})
	}
	return out
}

// progressOf lists the progress of each node for each origin.
func progressOf(obs topology.Observation, behind *observe.Lags) []api.Progress {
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
				p.Confirmed = max(sub.Copied, behind.Confirmed(origin.Name, n.Name))
			}
			if lag, known := behind.Of(origin.Name, n.Name); known {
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

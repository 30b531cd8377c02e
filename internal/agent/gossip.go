package agent

import (
	"fmt"
	"time"

	"healer/api"
	"healer/detector/gossip"
	"healer/events"
	"healer/topology"
)

// conflictShown is how long after its last message the status still shows a second agent with this agent's name.
const conflictShown = time.Minute

// onConflict is called when two agents use the same name. If this agent is the one that gossip has refused, it stops, because
// it could only do harm. Otherwise it publishes an event.
func (a *Agent) onConflict(k gossip.Conflict) {
	if a.gossip.Status().Refused {
		a.fail(&topology.Fault{
			Class: topology.Conflict, Code: "name_in_use", Node: k.Name,
			Err: fmt.Errorf("another agent, at %s and running since %s, already uses the name %s", k.Holder.Addr, k.Holder.Since.UTC().Format(time.RFC3339), k.Name),
			Hint: fmt.Sprintf("run only one agent per node: stop the other agent, or correct --node for this one; "+
				"if %s has moved to this host, wait until its old agent has stopped",
				k.Name),
		})
		return
	}
	a.reporter.report(events.Fact{
		Cluster: a.cfg.Cluster, Kind: events.AgentRefused, Node: k.Name, Detail: []string{k.Refused.ID},
	}, events.SecondAgent{
		Node: k.Name, Holder: k.Holder.Addr, HolderSince: k.Holder.Since, Refused: k.Refused.Addr, RefusedSince: k.Refused.Since,
	})
}

// fail stops the agent with an error. Only the first error is kept.
func (a *Agent) fail(err error) {
	select {
	case a.fatal <- err:
	default:
	}
}

// gossipOf converts the state of gossip for the API.
func gossipOf(g gossip.Status, now time.Time) api.Gossip {
	out := api.Gossip{Encrypted: g.Encrypted, Keys: g.Keys, KeyProblem: g.KeyProblem}
	for _, m := range g.Missing {
		out.Missing = append(out.Missing, api.MissingAgent(m))
	}
	for _, r := range g.Refusals {
		out.Refused = append(out.Refused, api.GossipRefusal{
			Reason: string(r.Reason), Count: r.Count, Last: r.Last, From: r.From, Detail: r.Detail,
		})
	}
	if g.Conflict != nil && now.Sub(g.ConflictAt) < conflictShown {
		out.SecondAgent = &api.SecondAgent{Addr: g.Conflict.Refused.Addr, Since: g.Conflict.Refused.Since, Seen: g.ConflictAt}
	}
	return out
}

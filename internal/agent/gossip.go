package agent

import (
	"fmt"
	"time"

	"healer/api"
	"healer/detector/gossip"
	"healer/events"
	"healer/topology"
)

// conflictShown is how long the status shows a second agent after its last message.
const conflictShown = time.Minute

// onConflict reports a second agent with this one's name. The refused one of the two ends, because
// it could only do harm.
func (a *Agent) onConflict(k gossip.Conflict) {
	if a.gossip.Status().Refused {
		a.fail(&topology.Fault{
			Class: topology.Conflict, Code: "name_in_use", Node: k.Name,
			Err: fmt.Errorf("the agent at %s, which runs since %s, holds the name %s", k.Holder.Addr, k.Holder.Since.UTC().Format(time.RFC3339), k.Name),
			Hint: fmt.Sprintf("run one agent for each node: stop that one, or give this one the --node that it is for; if %s has moved here, wait until its old agent has ended",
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

// fail ends the agent with an error. Only the first one counts.
func (a *Agent) fail(err error) {
	select {
	case a.fatal <- err:
	default:
	}
}

// gossipOf is the state of gossip as the API shows it.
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

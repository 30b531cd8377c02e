package recovery

import (
	"context"
	"fmt"
	"strings"
	"time"

	"healer/internal/command/reach"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// cluster reads the servers, and asks the agents for what these cannot show.
type cluster struct {
	*reach.Cluster
}

// observe reads all nodes, and adds what the agents know.
func (m *cluster) observe(ctx context.Context) topology.Observation {
	return m.Observe(ctx, m.learn)
}

// learn adds the providers of subscriptions that no server shows and an agent remembers.
func (m *cluster) learn(ctx context.Context, obs topology.Observation) {
	agents := reach.Agents(ctx, m.Config)
	for _, n := range m.Config.Nodes { // in this order: the first one that knows it counts
		for _, node := range agents[n.Name].Nodes {
			state, _ := obs.Node(node.Name)
			for i := range state.Subscriptions {
				sub := &state.Subscriptions[i] // changes obs
				for _, known := range node.Subscriptions {
					if sub.Provider == "" && sub.Name == known.Name {
						sub.Provider = known.Provider
					}
				}
			}
		}
	}
}

// trigger is the loss of a node, whether it is up or not. Others that do not answer count as lost
// too, because a plan cannot use them.
func (m *cluster) trigger(ctx context.Context, obs topology.Observation, failed string) planner.Trigger {
	t := planner.Trigger{Kind: planner.Recovery, Node: failed, Incarnation: "by hand", Lost: []string{failed}}
	for _, n := range obs.Nodes {
		switch {
		case n.Name == failed && n.Reachable:
			t.Memory = engine.MemoryOf(n)
			t.Memory.End = topology.LogEnd{Identity: n.Identity, Flushed: n.Flushed, At: time.Now()}
		case n.Name == failed:
			t.Memory.End = m.logEnd(ctx, failed)
		case n.Name != failed && !n.Reachable:
			t.Lost = append(t.Lost, n.Name)
		}
	}
	return t
}

// logEnd is the furthest end of a node's log that an agent knows; zero if none does.
func (m *cluster) logEnd(ctx context.Context, node string) topology.LogEnd {
	var end topology.LogEnd
	agents := reach.Answering(ctx, m.Config)
	for _, n := range m.Config.Nodes { // in this order: if there are several logs, the first counts
		for _, seen := range agents[n.Name].Nodes {
			if seen.Name != node || seen.LogEnd == nil || n.Name == node {
				continue
			}
			if end.Flushed == 0 || (end.SameLog(*seen.LogEnd) && seen.LogEnd.Flushed > end.Flushed) {
				end = *seen.LogEnd
			}
		}
	}
	return end
}

// known refuses a node that is not in the file.
func (m *cluster) known(flag, node string) error {
	if _, ok := m.Config.Node(node); ok {
		return nil
	}
	if node == "" {
		return fmt.Errorf("--%s is missing: name one of %s", flag, strings.Join(m.Config.Names(), ", "))
	}
	return fmt.Errorf("--%s %s: no such node; the configured nodes are %s", flag, node, strings.Join(m.Config.Names(), ", "))
}

package verify

import (
	"context"
	"slices"

	"healer/internal/mesh"
	"healer/postgres/engine"
	"healer/topology"
)

// An outsider is a node that --between leaves out. If its change has reached only some of the compared nodes, that
// looks like a difference, and a repair would put a duplicate in the way of the apply workers on the rest.

// outsiders returns these nodes, except those that are fenced off: their rejoin deals with the repaired rows.
func (m *comparison) outsiders() []topology.NodeState {
	return slices.DeleteFunc(slices.Clone(m.group.Seen.Nodes), func(n topology.NodeState) bool {
		return n.InRecovery || slices.Contains(m.group.Names(), n.Name) || slices.Contains(m.away(), n.Name)
	})
}

// unreadable returns a fault for an outsider that cannot be queried, and so not waited for, although it is still sending.
func (m *comparison) unreadable() error {
	for _, from := range m.outsiders() {
		for _, to := range m.group.Nodes {
			if sub, _ := to.From(from.Name); !from.Reachable && sub.Worker == topology.WorkerIdle {
				return mesh.NodeUnreachable(from, to.Name+" still replicates from it, so a repair has to query it too: let Healer connect, or stop that server")
			}
		}
	}
	return nil
}

// missing returns the links to the compared nodes that have no subscription.
func (m *comparison) missing() []engine.Pair {
	links := slices.Clone(m.group.Missing)
	for _, from := range m.outsiders() {
		for _, to := range m.group.Nodes {
			if _, reads := to.From(from.Name); !reads {
				links = append(links, engine.Pair{From: from.Name, To: to.Name})
			}
		}
	}
	return links
}

// behind returns the links on which a compared node has applied less of an outsider than another has, and for whose slot
// awaited is true. So links that have all stopped at one place hold nothing up.
func (m *comparison) behind(ctx context.Context, from topology.NodeState, awaited func(topology.Slot) bool) ([]engine.Pair, error) {
	var (
		links    []engine.Pair
		progress = map[string]topology.LSN{}
		most     topology.LSN
	)
	for _, to := range m.group.Nodes {
		sub, reads := to.From(from.Name)
		if !reads {
			continue
		}
		at, err := m.Engine.Progress(ctx, to.Name, sub.Origin, false)
		if err != nil {
			return nil, err
		}
		progress[to.Name] = at
		most = max(most, at)
		if slices.ContainsFunc(from.Slots, func(s topology.Slot) bool { return s.Name == sub.Slot && awaited(s) }) {
			links = append(links, engine.Pair{From: from.Name, To: to.Name})
		}
	}
	return slices.DeleteFunc(links, func(link engine.Pair) bool { return progress[link.To] == most }), nil
}

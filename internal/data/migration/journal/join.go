package journal

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/postgres"
	"healer/topology"
)

// FirstOwner is the role that has owned a subscription before it was given to one whose workers may write on a read-only node.
// A new subscription is made for that role, because a new server lacks the other until Mesh.Receive has run.
func FirstOwner(owner string) string { return strings.TrimPrefix(owner, "healer_apply_") }

// MayInstall returns a fault if a node lacks the objects and Healer's role cannot install them.
func MayInstall(ctx context.Context, s *postgres.Server) error {
	state, err := Read(ctx, s)
	if err == nil {
		_, err = install(topology.NodeState{Name: s.Name()}, state)
	}
	return err
}

// Admit prepares a node that is about to be linked with a mesh that publishes the journal. It gets the objects, a place and the
// settings of the source, and publishes the journal for peers that will subscribe to each of these sets of publications.
func (m Mesh) Admit(ctx context.Context, node, source string, sets [][]string) error {
	nodes, states, err := m.read(ctx)
	if err != nil {
		return err
	}
	named := func(name string) int {
		return slices.IndexFunc(nodes, func(n topology.NodeState) bool { return n.Name == name })
	}
	own, model := named(node), named(source)
	if own < 0 || model < 0 {
		return fmt.Errorf("%s or %s does not take writes", node, source)
	}
	m.Settings = states[model].Settings
	// The node comes last, because it may be a copy of a peer, which keeps its place.
	last := len(nodes) - 1
	nodes[own], nodes[last], states[own], states[last] = nodes[last], nodes[own], states[last], states[own]
	places := m.places(nodes, states)
	m.Settings.Nodes = m.named(places, states)
	publish := func(_ topology.NodeState, s State) (calls []call, _ error) {
		for _, set := range sets {
			calls = append(calls, s.publishIn(set)...)
		}
		return calls, nil
	}
	configure := func(_ topology.NodeState, s State) ([]call, error) { return m.configure(s, places[node]) }
	for _, stage := range []stage{install, publish, configure} {
		if _, err := m.advance(ctx, stage, nodes[last], &states[last]); err != nil {
			return err
		}
	}
	return nil
}

// Receive has a subscription of a node carry out records. It must not be enabled yet, and may be newer than m.Nodes.
func (m Mesh) Receive(ctx context.Context, n topology.NodeState, subscription string) error {
	s, err := Read(ctx, m.Servers[n.Name])
	if err != nil {
		return err
	}
	return run(ctx, m.Servers[n.Name], append(m.exempt(s, []string{subscription}), s.receiveBy(append(m.subscriptions(n), subscription))...))
}

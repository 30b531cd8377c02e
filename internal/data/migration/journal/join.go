package journal

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/postgres"
	"healer/topology"
)

// OwnerOn returns the role for which to create a subscription on a server, if others like it have that owner. Healer
// transfers subscriptions to a role whose apply workers may write on a read-only node, and to the tables that a
// superuser has made. A new server may lack that role until Mesh.Receive has run, and then gets the original owner.
func OwnerOn(ctx context.Context, s *postgres.Server, owner string) (string, error) {
	first, transferred := strings.CutPrefix(owner, "healer_apply_")
	if !transferred {
		return owner, nil
	}
	const sql = "SELECT to_jsonb(coalesce(min(rolname::text), $2)) FROM pg_roles WHERE rolname = $1 AND pg_has_role(oid, 'SET')"
	err := s.JSON(ctx, &owner, sql, owner, first)
	return owner, err
}

// MayInstall returns a fault if a node lacks the objects and Healer's role cannot install them.
func MayInstall(ctx context.Context, s *postgres.Server) error {
	state, err := Read(ctx, s)
	if err == nil {
		_, err = install(topology.NodeState{Name: s.Name()}, state)
	}
	return err
}

// MayAdd returns a fault if the source records schema changes that a new node could not apply. Switching the recording off would
// not last, because the agents do not know of the node yet.
func MayAdd(ctx context.Context, n topology.NodeState, source *postgres.Server) error {
	fault := CannotApply(n)
	if fault == nil {
		return nil
	}
	state, err := Read(ctx, source)
	if err != nil || !state.Settings.Record {
		return err
	}
	fault.Err = fmt.Errorf("cannot set up %s to replicate the DDL of %s: %w", n.Name, source.Name(), fault.Err)
	return fault
}

// Admit prepares a node that is about to join a mesh which publishes the journal. The node gets the objects, a place and the
// source's settings. It also publishes the journal in each of the given sets of publications, to which peers will subscribe.
// If it cannot apply records, all nodes stop recording.
func (m Mesh) Admit(ctx context.Context, node, source string, sets [][]string) error {
	if !Recordable(m.Nodes) {
		if _, err := m.Connect(ctx); err != nil {
			return err
		}
	}
	nodes, states, err := m.read(ctx)
	if err != nil {
		return err
	}
	named := func(name string) int {
		return slices.IndexFunc(nodes, func(n topology.NodeState) bool { return n.Name == name })
	}
	own, model := named(node), named(source)
	if own < 0 || model < 0 {
		return fmt.Errorf("cannot set up the replication of schema changes: %s or %s is unreachable or is a standby, and both must accept writes", node, source)
	}
	m.Settings = states[model].Settings
	// Put the node last: it may be a copy of a peer and have the same place, which the peer must keep.
	last := len(nodes) - 1
	nodes[own], nodes[last], states[own], states[last] = nodes[last], nodes[own], states[last], states[own]
	places := m.places(nodes, states)
	m.Settings.Nodes = m.named(places, states)
	delete(m.Settings.Origins, places[node]) // its subscriptions have yet to be made
	m.Settings.Publications = m.publications(states, slices.Concat(sets...)...)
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

// Receive makes a node's subscription apply journal records. The subscription must not be enabled yet, and need not appear in
// m.Nodes.
func (m Mesh) Receive(ctx context.Context, n topology.NodeState, subscription string) error {
	s, err := Read(ctx, m.Servers[n.Name])
	if err != nil {
		return err
	}
	return run(ctx, m.Servers[n.Name], append(m.exempt(s, []string{subscription}), s.receiveBy(append(m.subscriptions(n), subscription))...))
}

// CanListTables reports whether a node's objects can give its tables to a subscription that was created with connect = false.
// Those of the first version cannot, and the subscription would silently drop all rows.
func CanListTables(ctx context.Context, s *postgres.Server) (can bool, err error) {
	err = s.JSON(ctx, &can, "SELECT to_jsonb(to_regproc('healer_ddl.receive_tables') IS NOT NULL)")
	return can, err
}

// ReceiveTables makes a disabled subscription, which already receives the journal, receive these tables too.
func ReceiveTables(ctx context.Context, s *postgres.Server, subscription string, tables []string) error {
	return s.Exec(ctx, "SELECT healer_ddl.receive_tables($1::text::name, $2::text[]::regclass[])", subscription, tables)
}

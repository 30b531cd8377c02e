package journal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/concurrent/parallel"
	"healer/postgres"
	"healer/topology"
)

// CodeMissing is that of the fault for a node that lacks the objects, which Healer's role may not install.
const CodeMissing = "ddl_triggers_missing"

// Mesh is the nodes whose schema changes are to be replicated.
type Mesh struct {
	// Nodes are all of them, also those that cannot be reached.
	Nodes   []topology.NodeState
	Servers map[string]*postgres.Server
	// Settings are what the nodes are to have.
	Settings Settings
	// ReadOnly is set if all nodes but the primary are read-only.
	ReadOnly bool
}

// Connect does what is left to do for the nodes to have the Settings, and reports whether there was anything. It installs the objects,
// publishes the journal and subscribes to it. Each stage is finished on all nodes before the next begins, because a record stops
// the link to a node that lacks the table, and is lost on one that does not subscribe to it. So recording begins only when all
// nodes can be reached. Once it has begun, those that can are kept up to date.
func (m Mesh) Connect(ctx context.Context) (changed bool, _ error) {
	nodes, states, err := m.read(ctx)
	if err != nil {
		return false, err
	}
	places := m.places(nodes, states)
	m.Settings.Nodes = m.named(places, states)
	configure := func(n topology.NodeState, s State) ([]call, error) { return m.configure(s, places[n.Name]) }
	stages := []stage{install, m.publish, m.subscribe, configure, tidy}
	begun := slices.ContainsFunc(states, func(s State) bool { return s.Settings.Record && len(s.Subscriptions) > 0 })
	switch {
	case !m.Settings.Record:
		stages = []stage{configure, tidy}
	case !begun && len(nodes) < len(m.Nodes):
		return false, nil
	}
	for _, stage := range stages {
		did := make([]bool, len(nodes))
		err := errors.Join(parallel.Errors(nodes, func(i int, n topology.NodeState) (err error) {
			did[i], err = m.advance(ctx, stage, n, &states[i])
			return err
		})...)
		if changed = changed || slices.Contains(did, true); err != nil {
			return changed, err
		}
	}
	return changed, nil
}

// stage says what a node in some state has to do.
type stage func(topology.NodeState, State) ([]call, error)

// advance takes a node through a stage, brings its state up to date, and reports whether there was anything to do.
func (m Mesh) advance(ctx context.Context, next stage, n topology.NodeState, s *State) (bool, error) {
	calls, err := next(n, *s)
	if err != nil || len(calls) == 0 {
		return false, err
	}
	if err = run(ctx, m.Servers[n.Name], calls); err == nil {
		*s, err = Read(ctx, m.Servers[n.Name])
	}
	return true, err
}

// read asks the nodes that can be changed.
func (m Mesh) read(ctx context.Context) ([]topology.NodeState, []State, error) {
	nodes := slices.DeleteFunc(slices.Clone(m.Nodes), func(n topology.NodeState) bool { return !n.Reachable || n.InRecovery })
	slices.SortFunc(nodes, func(a, b topology.NodeState) int { return strings.Compare(a.Name, b.Name) })
	states := make([]State, len(nodes))
	return nodes, states, parallel.Each(nodes, func(i int, n topology.NodeState) (err error) {
		states[i], err = Read(ctx, m.Servers[n.Name])
		return err
	})
}

// places gives each node a place of its own. A node that records keeps the one that it has, so that agents which do not know of
// a new node yet agree with those that do.
func (m Mesh) places(nodes []topology.NodeState, states []State) map[string]int {
	places, taken := map[string]int{}, map[int]bool{}
	for i, s := range states {
		if s.Settings.Record && !taken[s.Place] && (m.Settings.Places == 0 || int64(s.Place) < m.Settings.Places) {
			places[nodes[i].Name], taken[s.Place] = s.Place, true
		}
	}
	free := 0
	for _, n := range nodes {
		if _, has := places[n.Name]; has {
			continue
		}
		for taken[free] {
			free++
		}
		places[n.Name], taken[free] = free, true
	}
	return places
}

// named adds the nodes that cannot be reached to the places, with those that they have had, or else with none that a node can have.
func (m Mesh) named(places map[string]int, states []State) map[string]int {
	all, taken := maps.Clone(places), slices.Collect(maps.Values(places))
	for _, n := range m.Nodes {
		if _, has := places[n.Name]; has {
			continue
		}
		all[n.Name] = -1
		for _, s := range states {
			if place, had := s.Settings.Nodes[n.Name]; had && !slices.Contains(taken, place) {
				all[n.Name] = place
			}
		}
	}
	return all
}

// call is a statement with its arguments.
type call struct {
	sql  string
	args []any
}

// run makes each call in a transaction of its own. The lock keeps two agents apart.
func run(ctx context.Context, s *postgres.Server, calls []call) error {
	for _, c := range calls {
		err := s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
			if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock(hashtextextended('healer connects the journal', 0))"); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, c.sql, c.args...)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func install(n topology.NodeState, s State) ([]call, error) {
	switch {
	case s.Superuser && (s.Version != Version() || s.Disabled):
		return []call{{sql: script("current_user")}}, nil
	case s.Installed():
		return nil, nil
	}
	return nil, &topology.Fault{
		Class: topology.Permanent, Code: CodeMissing, Node: n.Name, Hint: "as a superuser there, run the SQL that healer grants prints",
		Err: fmt.Errorf("%s lacks the event triggers, and Healer's role may not install them", n.Name),
	}
}

func tidy(_ topology.NodeState, s State) ([]call, error) {
	if !s.Untidy {
		return nil, nil
	}
	return []call{{sql: "SELECT healer_ddl.tidy()"}}, nil
}

func (m Mesh) publish(n topology.NodeState, s State) (calls []call, _ error) {
	for _, peer := range m.Nodes {
		if sub, reads := peer.From(n.Name); reads {
			calls = append(calls, s.publishIn(sub.Publications)...)
		}
	}
	return calls, nil
}

// publishIn publishes the journal for a peer that subscribes to these publications.
func (s State) publishIn(publications []string) []call {
	if slices.ContainsFunc(publications, func(p string) bool { return slices.Contains(s.Publications, p) }) {
		return nil
	}
	return []call{{"SELECT healer_ddl.publish($1::text[]::name[])", []any{publications}}}
}

func (m Mesh) subscribe(n topology.NodeState, s State) ([]call, error) {
	names := m.subscriptions(n)
	calls := m.exempt(s, names)
	if len(calls) > 0 {
		calls = append(calls, call{sql: "SELECT healer_ddl.restart_workers()"})
	}
	return append(calls, s.receiveBy(names)...), nil
}

// subscriptions are those by which a node reads from the others.
func (m Mesh) subscriptions(n topology.NodeState) (names []string) {
	for _, peer := range m.Nodes {
		if sub, reads := n.From(peer.Name); reads {
			names = append(names, sub.Name)
		}
	}
	return names
}

// exempt lets the workers of these subscriptions run commands on a read-only node, from their next start.
func (m Mesh) exempt(s State, names []string) []call {
	if !m.ReadOnly || !slices.ContainsFunc(names, func(name string) bool { return slices.Contains(s.ReadOnly, name) }) {
		return nil
	}
	return []call{{"SELECT healer_ddl.exempt_workers($1::text[]::name[])", []any{names}}}
}

// receiveBy has these subscriptions receive the journal. They must be all of the mesh, because the journal's owner has to suit each.
func (s State) receiveBy(names []string) []call {
	if !slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(s.Subscriptions, name) }) {
		return nil
	}
	return []call{{"SELECT healer_ddl.subscribe($1::text[]::name[])", []any{names}}}
}

func (m Mesh) configure(s State, place int) ([]call, error) {
	if !s.Installed() || !m.Settings.Record && !s.Settings.Record || s.Settings.equal(m.Settings) && s.Place == place {
		return nil, nil
	}
	want := m.Settings
	want.Local = append([]string{}, want.Local...) // an array, not null
	text, err := json.Marshal(want)
	return []call{{"SELECT healer_ddl.configure($1::text::jsonb, $2)", []any{string(text), place}}}, err
}

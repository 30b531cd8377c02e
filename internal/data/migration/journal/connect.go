package journal

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/installed"
	"healer/internal/sql/db"
	"healer/postgres"
	"healer/topology"
)

// CodeMissing is the fault code for a node that lacks the journal's objects when Healer's role may not install them.
const CodeMissing = "ddl_triggers_missing"

// Mesh is the set of nodes whose schema changes are to be replicated.
type Mesh struct {
	// Nodes are all nodes, including unreachable ones.
	Nodes   []topology.NodeState
	Servers map[string]*postgres.Server
	// Settings are the settings that the nodes should have.
	Settings Settings
	// ReadOnly is set if all nodes but the primary are read-only.
	ReadOnly bool
	// Ordered is set if the changes of each row are to be applied in their order.
	Ordered bool
	// Primary is the node that serves, if that is known.
	Primary string
	// Prepared names the slots of outside readers that can take the journal's rows.
	Prepared []string
	// Turn limits how long one call of Connect changes the triggers of tables; 0 for no limit.
	Turn time.Duration
	// Hurried leaves out the check of every table's triggers, unless the order of rows is to be switched on or off.
	Hurried bool
}

// Connect brings the nodes to the wanted Settings, and reports whether it had to do anything. It installs the objects, publishes
// the journal table and subscribes to it.
//
// Each stage is finished on all nodes before the next begins, because a record would stop the link to a node that lacks the
// table, and would be lost on a node that does not subscribe to it. So recording starts only when all nodes are reachable. Once
// it has started, the reachable nodes are kept up to date. Recording is switched off while the nodes are not Recordable.
func (m Mesh) Connect(ctx context.Context) (changed bool, _ error) {
	nodes, states, err := m.read(ctx)
	if err != nil {
		return false, err
	}
	m.Settings.Record = m.Settings.Record && Recordable(m.Nodes)
	mended, err := m.pass(ctx, nodes, states, m.mend)
	if err == nil {
		changed, err = m.connect(ctx, nodes, states)
	}
	return mended || changed, err
}

func (m Mesh) connect(ctx context.Context, nodes []topology.NodeState, states []State) (changed bool, err error) {
	places := m.places(nodes, states)
	m.Settings.Nodes = m.named(places, states)
	m.Settings.Publications = m.publications(states)
	configure := func(n topology.NodeState, s State) ([]call, error) { return m.configure(s, places[n.Name]) }
	begun := slices.ContainsFunc(states, func(s State) bool { return s.Settings.Record && len(s.Subscriptions) > 0 })
	switch {
	case !m.Settings.Record:
		changed, err = m.pass(ctx, nodes, states, configure, tidy)
		return changed, errors.Join(err, m.orderTables(ctx, nodes, states))
	case !begun && len(nodes) < len(m.Nodes):
		return false, nil
	}
	changed, err = m.pass(ctx, nodes, states, upgrade, m.publish, m.subscribe, pin)
	if err != nil {
		return changed, err
	}
	// From now on PostgreSQL refuses a new subscription of a server that lacks the journal's table, so no such reader is missed.
	m.Settings, err = m.withReaders(ctx, nodes, states)
	cannotWithhold := slices.ContainsFunc(states, func(s State) bool { return s.Version == 1 })
	if err != nil || !begun && cannotWithhold && len(m.Settings.Withheld) > 0 {
		return changed, err
	}
	m.Settings.Origins = m.origins(states)
	unordered := m.orderTables(ctx, nodes, states)
	if errors.Is(unordered, ErrUnfinished) {
		return true, unordered
	}
	more, err := m.pass(ctx, nodes, states, configure, tidy, fit, m.recordEventTriggers)
	return changed || more, errors.Join(err, unordered)
}

// pass runs each stage on all nodes, and reports whether there was anything to do.
func (m Mesh) pass(ctx context.Context, nodes []topology.NodeState, states []State, stages ...stage) (changed bool, _ error) {
	for _, stage := range stages {
		did := make([]bool, len(nodes))
		err := errors.Join(parallel.Errors(nodes, func(i int, n topology.NodeState) (err error) {
			did[i], err = m.advance(ctx, stage, n, &states[i])
			return err
		})...)
		changed = changed || slices.Contains(did, true)
		if err != nil {
			return changed, err
		}
	}
	return changed, nil
}

// stage returns the statements that a node in the given state must run.
type stage func(topology.NodeState, State) ([]call, error)

// advance runs a stage on a node, updates its state, and reports whether there was anything to do.
func (m Mesh) advance(ctx context.Context, next stage, n topology.NodeState, s *State) (bool, error) {
	calls, err := next(n, *s)
	if err != nil || len(calls) == 0 {
		return false, err
	}
	err = run(ctx, m.Servers[n.Name], calls)
	if err == nil {
		*s, err = Read(ctx, m.Servers[n.Name])
	}
	return true, err
}

// read reads the state of the nodes that are reachable and not in recovery.
func (m Mesh) read(ctx context.Context) ([]topology.NodeState, []State, error) {
	nodes := slices.DeleteFunc(slices.Clone(m.Nodes), func(n topology.NodeState) bool { return !n.Reachable || n.InRecovery })
	slices.SortFunc(nodes, func(a, b topology.NodeState) int { return strings.Compare(a.Name, b.Name) })
	states := make([]State, len(nodes))
	return nodes, states, parallel.Each(nodes, func(i int, n topology.NodeState) (err error) {
		states[i], err = Read(ctx, m.Servers[n.Name])
		return err
	})
}

// places assigns each node a distinct place (see State.Place). A node that already records keeps its place, so that agents reach
// the same result whether or not they know of a new node yet.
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

// named adds the unreachable nodes to places. Each gets the place that it had before, or else -1.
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

// publications returns those that the subscriptions between the nodes name, and more. While a subscription cannot be seen, the
// publications that were known before stay.
func (m Mesh) publications(states []State, more ...string) []string {
	links := 0
	for _, n := range m.Nodes {
		for _, peer := range m.Nodes {
			if sub, reads := n.From(peer.Name); reads {
				more = append(more, sub.Publications...)
				links++
			}
		}
	}
	for _, s := range states {
		if links < len(m.Nodes)*(len(m.Nodes)-1) {
			more = append(more, s.Settings.Publications...)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(more)))
}

// call is a statement with its arguments.
type call struct {
	sql  string
	args []any
}

func callIf(needed bool, sql string, args ...any) []call {
	if !needed {
		return nil
	}
	return []call{{sql, args}}
}

// run executes each call in its own transaction. An advisory lock keeps two agents from doing so at once.
func run(ctx context.Context, s *postgres.Server, calls []call) error {
	for _, c := range calls {
		err := s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
			if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock("+db.JournalLock+")"); err != nil {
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
	case s.Replaceable() && (s.Version < installed.Version || len(s.Damage) > 0):
		return []call{{sql: db.InTurn(installed.OwnScript())}}, nil
	case s.Installed():
		return nil, nil
	}
	return nil, codes.New(CodeMissing).On(n.Name).
		Remedyf("run the output of healer grants --readable on %s as a superuser", n.Name).
		Errorf("the event triggers are not installed on %s, and Healer's role is not allowed to install them", n.Name)
}

// mend comes before all else, because a damaged installation may be unable to tell its settings and its place.
func (m Mesh) mend(n topology.NodeState, s State) ([]call, error) {
	if !m.Settings.Record || len(s.Damage) == 0 {
		return nil, nil
	}
	return install(n, s)
}

// upgrade is install for what mend has left alone.
func upgrade(n topology.NodeState, s State) ([]call, error) {
	if len(s.Damage) > 0 && s.Installed() {
		return nil, nil
	}
	return install(n, s)
}

func pin(_ topology.NodeState, s State) ([]call, error) {
	return callIf(s.Unpinned, "SELECT healer_ddl.pin_triggers()"), nil
}

func tidy(_ topology.NodeState, s State) ([]call, error) {
	return callIf(s.Untidy, "SELECT healer_ddl.tidy()"), nil
}

func fit(_ topology.NodeState, s State) ([]call, error) {
	return callIf(s.Unfit, "SELECT healer_ddl.fit_workers()"), nil
}

func (m Mesh) recordEventTriggers(n topology.NodeState, s State) ([]call, error) {
	return callIf(s.Unrecorded && n.Name == m.Primary, "SELECT healer_ddl.record_event_triggers()"), nil
}

func (m Mesh) publish(n topology.NodeState, s State) (calls []call, _ error) {
	for _, peer := range m.Nodes {
		if sub, reads := peer.From(n.Name); reads {
			calls = append(calls, s.publishIn(sub.Publications)...)
		}
	}
	return calls, nil
}

// publishIn publishes the journal for a peer that subscribes to the given publications.
func (s State) publishIn(publications []string) []call {
	has := slices.ContainsFunc(publications, func(p string) bool { return slices.Contains(s.Publications, p) })
	return callIf(!has, "SELECT healer_ddl.publish($1::text[]::name[])", publications)
}

func (m Mesh) subscribe(n topology.NodeState, s State) ([]call, error) {
	names := m.subscriptions(n)
	exempt := m.exempt(s, names)
	restart := callIf(len(exempt) > 0, "SELECT healer_ddl.restart_workers()")
	return slices.Concat(exempt, restart, s.receiveBy(names)), nil
}

// subscriptions returns the names of a node's subscriptions to the other nodes.
func (m Mesh) subscriptions(n topology.NodeState) (names []string) {
	for _, peer := range m.Nodes {
		if sub, reads := n.From(peer.Name); reads {
			names = append(names, sub.Name)
		}
	}
	return names
}

// exempt allows the apply workers of these subscriptions to run DDL on a read-only node, once they have restarted.
func (m Mesh) exempt(s State, names []string) []call {
	unexempt := slices.ContainsFunc(names, func(name string) bool { return slices.Contains(s.ReadOnly, name) })
	return callIf(m.ReadOnly && unexempt, "SELECT healer_ddl.exempt_workers($1::text[]::name[])", names)
}

// receiveBy makes these subscriptions receive the journal. names must include all of the node's subscriptions in the mesh,
// because the journal table's owner must be a role that every one of them can use.
func (s State) receiveBy(names []string) []call {
	lacking := slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(s.Subscriptions, name) })
	return callIf(lacking, "SELECT healer_ddl.subscribe($1::text[]::name[])", names)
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

// Package memory stores what an agent knows about the nodes, in memory.json.
package memory

import (
	"log/slog"
	"maps"
	"reflect"
	"sync"
	"time"

	"healer/detector"
	"healer/internal/agent/datadir"
	"healer/internal/codes"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// Memory stores, across restarts of the agent, what can no longer be read once a node is lost. Healer can work without
// it: the planner refuses to act when it needs a fact that is unknown.
type Memory struct {
	path string
	log  *slog.Logger
	// Ends has the nodes' flushed LSNs, which other agents may report at any time.
	Ends *WALEnds

	mu    sync.Mutex
	state remembered
	dirty bool
	saved time.Time
}

// remembered is the content of memory.json.
type remembered struct {
	Nodes map[string]topology.Memory `json:"nodes"`
	// Providers has the provider of each subscription, where it has been identified. The engine defines the keys.
	Providers map[string]string `json:"providers"`
	// Feeds has, by provider and slot, the subscriber that reads from the slot.
	Feeds map[string]map[string]string `json:"feeds,omitempty"`
	// Failures has, by node and subscription, how often its workers had failed when it was last
	// seen enabled.
	Failures map[string]map[uint32]int64 `json:"failures,omitempty"`
	// Replayed has, by node and subscription, the last crash for which the node was marked for a comparison. See
	// topology.Subscription.Replayed.
	Replayed map[string]topology.LSN `json:"replayed,omitempty"`
	// Lives is the detector's state: each node's identity and episode.
	Lives map[string]detector.Prior `json:"lives"`
	// Sightings has the end of a returned node's WAL when it was first read after its return. It is keyed by that node,
	// and by each survivor that had fenced it at the time.
	Sightings map[string]map[string]planner.Sighting `json:"sightings,omitempty"`
	// Ends has the last known flushed LSN of each node.
	Ends map[string]topology.LogEnd `json:"ends,omitempty"`
}

// Open reads the file at path, if there is one.
func Open(path string, log *slog.Logger) (*Memory, error) {
	m := &Memory{path: path, log: log}
	err := datadir.ReadJSON(path, &m.state)
	if err != nil {
		return nil, codes.New("memory").Wrap(err)
	}
	if m.state.Nodes == nil {
		m.state.Nodes = map[string]topology.Memory{}
	}
	if m.state.Sightings == nil {
		m.state.Sightings = map[string]map[string]planner.Sighting{}
	}
	if m.state.Providers == nil {
		m.state.Providers = map[string]string{}
	}
	m.Ends = NewWALEnds(m.state.Ends)
	return m, nil
}

// Node returns what is remembered of a node; zero if nothing is.
func (m *Memory) Node(name string) topology.Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	mem := m.state.Nodes[name]
	mem.Confirmed = maps.Clone(mem.Confirmed)
	mem.End = m.Ends.Of(name)
	return mem
}

// Nodes returns what is remembered of these nodes.
func (m *Memory) Nodes(names []string) map[string]topology.Memory {
	out := make(map[string]topology.Memory, len(names))
	for _, n := range names {
		out[n] = m.Node(n)
	}
	return out
}

// Learn updates what is remembered of a node. For one system identifier LSNs only grow, so a delayed reading never
// replaces a newer one.
func (m *Memory) Learn(name string, now topology.Memory) {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.state.Nodes[name]
	if old.Identity.SystemID == now.Identity.SystemID {
		now.Flushed = max(now.Flushed, old.Flushed)
		merged := maps.Clone(old.Confirmed)
		if merged == nil {
			merged = map[string]topology.LSN{}
		}
		for peer, lsn := range now.Confirmed {
			merged[peer] = max(merged[peer], lsn)
		}
		now.Confirmed = merged
		now.Applied = planner.MergeApplied(old.Applied, now.Applied)
	}
	now.Rewound = old.Rewound
	now.Proof = old.Proof
	sameQuorum := reflect.DeepEqual(old.Quorum, now.Quorum)
	sameEnd := old.Identity == now.Identity && old.Flushed == now.Flushed
	samePeers := maps.Equal(old.Confirmed, now.Confirmed) && maps.Equal(old.Applied, now.Applied)
	if sameQuorum && sameEnd && samePeers {
		return
	}
	m.state.Nodes[name] = now
	m.dirty = true
}

// LearnMissedTables notes that the members of a node's quorum may lack some of its tables.
func (m *Memory) LearnMissedTables(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	known := m.state.Nodes[name]
	m.dirty = m.dirty || !known.Quorum.MissedTables
	known.Quorum.MissedTables = true
	m.state.Nodes[name] = known
}

// LearnProof keeps the result of a check for lost transactions.
func (m *Memory) LearnProof(name string, proof topology.Proof) {
	m.mu.Lock()
	defer m.mu.Unlock()
	known := m.state.Nodes[name]
	known.Proof = proof
	m.state.Nodes[name] = known
}

// UpdateRewound records the evidence that a node has been reset to an older state. That has to be stored, because the
// evidence disappears once the node's WAL has grown past its former end. The record is removed when the node is a
// different server, or when no node subscribes to it as before.
func (m *Memory) UpdateRewound(w planner.World) {
	for _, n := range w.Observation.Nodes {
		was := m.Node(n.Name)
		now := planner.Rewound(n.Name, w.Observation, was)
		unread := !n.Reachable || !w.Readable()
		if now == was.Rewound || (now == nil && unread) {
			continue
		}
		if now != nil {
			m.log.Error("node has lost transactions: it is running from an older state, such as a backup",
				"node", n.Name, "why", now.Why)
		}
		m.mu.Lock()
		known := m.state.Nodes[n.Name]
		known.Rewound = now
		m.state.Nodes[n.Name] = known
		m.dirty = true
		m.mu.Unlock()
	}
}

// Providers returns a copy of the known provider of each subscription.
func (m *Memory) Providers() map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.state.Providers)
}

// Crashes returns the crashes that have been handled. The returned map is never modified afterwards.
func (m *Memory) Crashes() map[string]topology.LSN {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.Replayed
}

// LearnCrash records that a crash has been handled.
func (m *Memory) LearnCrash(c planner.Crash) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := maps.Clone(m.state.Replayed)
	if now == nil {
		now = map[string]topology.LSN{}
	}
	now[c.Key()] = c.Subscription.Replayed
	m.state.Replayed = now
	m.dirty = true
}

// Lives returns a copy of the detector's stored state.
func (m *Memory) Lives() map[string]detector.Prior {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.state.Lives)
}

// Sightings returns what was first read from each returned node, by survivor; see planner.Sighting.
func (m *Memory) Sightings() map[string]map[string]planner.Sighting {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.Sightings
}

// LearnSightings stores what was first read from each returned node. The caller must not modify the map afterwards.
func (m *Memory) LearnSightings(now map[string]map[string]planner.Sighting) {
	replace(m, &m.state.Sightings, now, maps.Equal)
}

// LearnLives stores the detector's state.
func (m *Memory) LearnLives(verdicts []detector.Verdict) {
	lives := map[string]detector.Prior{}
	for _, v := range verdicts {
		lives[v.Node] = v.Prior()
	}
	replace(m, &m.state.Lives, lives, detector.Prior.Equal)
}

// LearnLinks stores what the engine has found out about subscriptions and slots.
func (m *Memory) LearnLinks(e *engine.Engine) {
	replace(m, &m.state.Providers, maps.Clone(e.Providers()), func(a, b string) bool { return a == b })
	replace(m, &m.state.Feeds, e.Feeds(), maps.Equal)
	replace(m, &m.state.Failures, e.Failures(), maps.Equal)
}

// WithLinks adds what LearnLinks has stored to the options of a new engine.
func (m *Memory) WithLinks(o engine.Options) engine.Options {
	m.mu.Lock()
	defer m.mu.Unlock()
	o.Providers = maps.Clone(m.state.Providers)
	o.Feeds = maps.Clone(m.state.Feeds)
	o.Failures = maps.Clone(m.state.Failures)
	return o
}

// replace sets a part of the state, if it has changed.
func replace[V any](m *Memory, part *map[string]V, now map[string]V, equal func(V, V) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !maps.EqualFunc(*part, now, equal) {
		*part = now
		m.dirty = true
	}
}

// Save writes what has changed since the last save. An error is logged, and the next save tries
// again.
func (m *Memory) Save() {
	m.mu.Lock()
	defer m.mu.Unlock()
	// A repeated report of the same end is not worth a write.
	if ends := m.Ends.All(); !maps.EqualFunc(m.state.Ends, ends, func(x, y topology.LogEnd) bool {
		return x.Identity == y.Identity && x.Flushed == y.Flushed
	}) {
		m.state.Ends = ends
		m.dirty = true
	}
	if !m.dirty {
		return
	}
	if err := datadir.WriteJSON(m.path, m.state); err != nil {
		m.log.Warn("cannot save what the agent knows about the nodes to its data directory", "error", err)
		return
	}
	m.dirty = false
	m.saved = time.Now()
}

// SavedBefore reports whether the last save was at least age ago.
func (m *Memory) SavedBefore(age time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.saved) >= age
}

// WaiveQuorums records that each node may have acknowledged commits that no other node has.
func (m *Memory) WaiveQuorums() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, known := range m.state.Nodes {
		if known.Quorum.Needed > 0 && !known.Quorum.Waived {
			known.Quorum.Waived = true
			m.state.Nodes[name] = known
			m.dirty = true
		}
	}
}

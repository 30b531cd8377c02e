package agent

import (
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"reflect"
	"sync"
	"time"

	"healer/detector"
	"healer/planner"
	"healer/topology"
)

// memory stores, across restarts of the agent, what can no longer be read once a node is lost. Healer can work without it: the
// planner refuses to act when it needs a fact that is unknown.
type memory struct {
	path string
	log  *slog.Logger
	// ends has the nodes' flushed LSNs, which other agents may report at any time.
	ends *walEnds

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
	// Sightings has the end of a returned node's WAL when it was first read after its return. It is keyed by that node, and by
	// each survivor that had fenced it at the time.
	Sightings map[string]map[string]planner.Sighting `json:"sightings,omitempty"`
	// Ends has the last known flushed LSN of each node.
	Ends map[string]topology.LogEnd `json:"ends,omitempty"`
}

func openMemory(path string, log *slog.Logger) (*memory, error) {
	m := &memory{path: path, log: log}
	err := readJSON(path, &m.state)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, dirFault("memory", "remove the file: the agent collects this information again from the nodes that are up", err)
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
	m.ends = newWALEnds(m.state.Ends)
	return m, nil
}

// node returns what is remembered of a node; zero if nothing is.
func (m *memory) node(name string) topology.Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	mem := m.state.Nodes[name]
	mem.Confirmed = maps.Clone(mem.Confirmed)
	mem.End = m.ends.of(name)
	return mem
}

// nodes returns what is remembered of these nodes.
func (m *memory) nodes(names []string) map[string]topology.Memory {
	out := make(map[string]topology.Memory, len(names))
	for _, n := range names {
		out[n] = m.node(n)
	}
	return out
}

// learn updates what is remembered of a node. For one system identifier LSNs only grow, so a delayed reading never replaces a
// newer one.
func (m *memory) learn(name string, now topology.Memory) {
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
	now.Rewound, now.Proof = old.Rewound, old.Proof
	sameQuorum := reflect.DeepEqual(old.Quorum, now.Quorum)
	if sameQuorum && old.Identity == now.Identity && old.Flushed == now.Flushed && maps.Equal(old.Confirmed, now.Confirmed) && maps.Equal(old.Applied, now.Applied) {
		return
	}
	m.state.Nodes[name] = now
	m.dirty = true
}

func (m *memory) learnProof(name string, proof topology.Proof) {
	m.mu.Lock()
	defer m.mu.Unlock()
	known := m.state.Nodes[name]
	known.Proof = proof
	m.state.Nodes[name] = known
}

// updateRewound records the evidence that a node has been reset to an older state. That has to be stored, because the evidence
// disappears once the node's WAL has grown past its former end. The record is removed when the node is a different server, or
// when no node subscribes to it as before.
func (m *memory) updateRewound(w planner.World) {
	for _, n := range w.Observation.Nodes {
		was := m.node(n.Name)
		now := planner.Rewound(n.Name, w.Observation, was)
		if now == was.Rewound || (now == nil && (!n.Reachable || !w.Readable())) {
			continue
		}
		if now != nil {
			m.log.Error("node has lost transactions: it is running from an older state, such as a backup", "node", n.Name, "why", now.Why)
		}
		m.mu.Lock()
		known := m.state.Nodes[n.Name]
		known.Rewound = now
		m.state.Nodes[n.Name], m.dirty = known, true
		m.mu.Unlock()
	}
}

// providers returns a copy of the known provider of each subscription.
func (m *memory) providers() map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.state.Providers)
}

func (m *memory) learnProviders(now map[string]string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if maps.Equal(m.state.Providers, now) {
		return
	}
	m.state.Providers = maps.Clone(now)
	m.dirty = true
}

// feeds returns a copy of the subscribers by slot.
func (m *memory) feeds() map[string]map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.state.Feeds)
}

func (m *memory) learnFeeds(now map[string]map[string]string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if maps.EqualFunc(m.state.Feeds, now, maps.Equal[map[string]string, map[string]string]) {
		return
	}
	m.state.Feeds = now
	m.dirty = true
}

// failures returns a copy of the failure counts of the subscriptions' workers.
func (m *memory) failures() map[string]map[uint32]int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.state.Failures)
}

func (m *memory) learnFailures(now map[string]map[uint32]int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if maps.EqualFunc(m.state.Failures, now, maps.Equal[map[uint32]int64, map[uint32]int64]) {
		return
	}
	m.state.Failures = now
	m.dirty = true
}

// crashes returns the crashes that have been handled. The returned map is never modified afterwards.
func (m *memory) crashes() map[string]topology.LSN {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.Replayed
}

func (m *memory) learnCrash(c planner.Crash) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := maps.Clone(m.state.Replayed)
	if now == nil {
		now = map[string]topology.LSN{}
	}
	now[c.Key()] = c.Subscription.Replayed
	m.state.Replayed, m.dirty = now, true
}

// lives returns a copy of the detector's stored state.
func (m *memory) lives() map[string]detector.Prior {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.state.Lives)
}

func (m *memory) learnLives(now map[string]detector.Prior) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if maps.EqualFunc(m.state.Lives, now, detector.Prior.Equal) {
		return
	}
	m.state.Lives = now
	m.dirty = true
}

// sightings returns what was first read from each returned node, by survivor; see planner.Sighting.
func (m *memory) sightings() map[string]map[string]planner.Sighting {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.Sightings
}

// learnSightings stores what was first read from each returned node. The caller must not modify the map afterwards.
func (m *memory) learnSightings(now map[string]map[string]planner.Sighting) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if maps.EqualFunc(m.state.Sightings, now, maps.Equal[map[string]planner.Sighting, map[string]planner.Sighting]) {
		return
	}
	m.state.Sightings = now
	m.dirty = true
}

// save writes what has changed since the last save. An error is logged, and the next save tries
// again.
func (m *memory) save() {
	m.mu.Lock()
	defer m.mu.Unlock()
	// A repeated report of the same end is not worth a write.
	if ends := m.ends.All(); !maps.EqualFunc(m.state.Ends, ends, func(x, y topology.LogEnd) bool {
		return x.Identity == y.Identity && x.Flushed == y.Flushed
	}) {
		m.state.Ends, m.dirty = ends, true
	}
	if !m.dirty {
		return
	}
	if err := writeJSON(m.path, m.state); err != nil {
		m.log.Warn("cannot save what the agent knows about the nodes to its data directory", "error", err)
		return
	}
	m.dirty, m.saved = false, time.Now()
}

// savedBefore reports whether the last save was at least age ago.
func (m *memory) savedBefore(age time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.saved) >= age
}

package memory

import (
	"maps"
	"sync"
	"time"

	"healer/topology"
)

// WALEnds holds the latest known flushed LSN of each node. It implements gossip.Logs, so none of its methods may block.
//
// Reports from other agents are accepted only if they continue the WAL that is already known. Only a direct reading of
// a server from which the others still replicate can establish that a different server has taken over a node's name. So
// the last report about a lost node is kept, whichever server returns under its name.
type WALEnds struct {
	mu sync.Mutex
	// own is what this agent last read from its own node.
	own   topology.LogEnd
	known map[string]topology.LogEnd
	// Grown is called when a node's WAL has grown. It must not block.
	Grown func()
}

// NewWALEnds begins with the ends that were kept.
func NewWALEnds(kept map[string]topology.LogEnd) *WALEnds {
	l := &WALEnds{known: map[string]topology.LogEnd{}, Grown: func() {}}
	maps.Copy(l.known, kept)
	return l
}

// Own implements gossip.Logs.
func (l *WALEnds) Own() (topology.LogEnd, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.own, l.own.Flushed != 0
}

// All implements gossip.Logs.
func (l *WALEnds) All() map[string]topology.LogEnd {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.known)
}

// Of returns the end of a node's WAL; zero if unknown.
func (l *WALEnds) Of(node string) topology.LogEnd {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.known[node]
}

// Positions returns the flushed LSN of every node, or nil if a node was unreachable or its LSN is unknown. While the
// result stays the same, no table has been changed.
func (l *WALEnds) Positions(obs topology.Observation) map[string]topology.LSN {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := map[string]topology.LSN{}
	for _, n := range obs.Nodes {
		end := l.known[n.Name]
		if !n.Reachable || !end.Identity.Known() || end.Identity != n.Identity {
			return nil
		}
		out[n.Name] = end.Flushed
	}
	return out
}

// Hear implements gossip.Logs. Between two restarts of a server, its flushed LSN only grows. A report from after a
// restart is accepted if it continues the earlier WAL. A report from before the restart, which other agents may still
// be passing on, never replaces a later one.
func (l *WALEnds) Hear(node string, end topology.LogEnd) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.update(node, end)
}

func (l *WALEnds) update(node string, end topology.LogEnd) {
	known, had := l.known[node]
	sameLife := known.Identity.StartedAt == end.Identity.StartedAt
	switch {
	case end.Flushed == 0 || !end.Identity.Known():
	case !had:
		l.known[node] = end
	case !known.SameLog(end) || end.Flushed < known.Flushed:
	case sameLife && end.Flushed > known.Flushed, end.At.After(known.At):
		l.known[node] = end
	}
	if l.known[node].Flushed != known.Flushed {
		l.Grown()
	}
}

// ReadOwn records what was read from this agent's own node.
func (l *WALEnds) ReadOwn(node string, n topology.NodeState, now time.Time) {
	if !n.Reachable || n.InRecovery {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.own = EndOf(n, now)
	l.update(node, l.own)
}

// Read records what was read from a node that is part of the mesh, so its identity is certain.
func (l *WALEnds) Read(n topology.NodeState, now time.Time) {
	if n.InRecovery {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	end := EndOf(n, now)
	known := l.known[n.Name]
	if !known.SameLog(end) || known.Identity.StartedAt != end.Identity.StartedAt {
		l.known[n.Name] = end
		return
	}
	l.update(n.Name, end)
}

// EndOf returns the end of a node's WAL, as read at that time.
func EndOf(n topology.NodeState, now time.Time) topology.LogEnd {
	return topology.LogEnd{Identity: n.Identity, Flushed: n.Flushed, At: now}
}

package agent

import (
	"maps"
	"sync"
	"time"

	"healer/topology"
)

// walEnds holds the latest known flushed LSN of each node. It implements gossip.Logs, so none of its methods may block.
//
// Reports from other agents are accepted only if they continue the WAL that is already known. Only a direct reading of a server
// from which the others still replicate can establish that a different server has taken over a node's name. So the last report
// about a lost node is kept, whichever server returns under its name.
type walEnds struct {
	mu sync.Mutex
	// own is what this agent last read from its own node.
	own   topology.LogEnd
	known map[string]topology.LogEnd
	// grown is called when a node's WAL has grown. It must not block.
	grown func()
}

func newWALEnds(kept map[string]topology.LogEnd) *walEnds {
	l := &walEnds{known: map[string]topology.LogEnd{}, grown: func() {}}
	maps.Copy(l.known, kept)
	return l
}

// Own implements gossip.Logs.
func (l *walEnds) Own() (topology.LogEnd, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.own, l.own.Flushed != 0
}

// All implements gossip.Logs.
func (l *walEnds) All() map[string]topology.LogEnd {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.known)
}

// of returns the end of a node's WAL; zero if unknown.
func (l *walEnds) of(node string) topology.LogEnd {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.known[node]
}

// positions returns the flushed LSN of every node, or nil if a node was unreachable or its LSN is unknown. While the result
// stays the same, no table has been changed.
func (l *walEnds) positions(obs topology.Observation) map[string]topology.LSN {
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

// Hear implements gossip.Logs. Between two restarts of a server, its flushed LSN only grows. A report from after a restart is
// accepted if it continues the earlier WAL. A report from before the restart, which other agents may still be passing on, never
// replaces a later one.
func (l *walEnds) Hear(node string, end topology.LogEnd) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.update(node, end)
}

func (l *walEnds) update(node string, end topology.LogEnd) {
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
		l.grown()
	}
}

// readOwn records what was read from this agent's own node.
func (l *walEnds) readOwn(node string, n topology.NodeState, now time.Time) {
	if !n.Reachable || n.InRecovery {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.own = endOf(n, now)
	l.update(node, l.own)
}

// read records what was read from a node that is part of the mesh, so its identity is certain.
func (l *walEnds) read(n topology.NodeState, now time.Time) {
	if n.InRecovery {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	end := endOf(n, now)
	known := l.known[n.Name]
	if !known.SameLog(end) || known.Identity.StartedAt != end.Identity.StartedAt {
		l.known[n.Name] = end
		return
	}
	l.update(n.Name, end)
}

func endOf(n topology.NodeState, now time.Time) topology.LogEnd {
	return topology.LogEnd{Identity: n.Identity, Flushed: n.Flushed, At: now}
}

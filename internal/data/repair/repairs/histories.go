package repairs

import (
	"sync"
	"time"

	"healer/config"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/server/history"
	"healer/topology"
)

// driftShares is how long rounds of continuous repair reuse the WAL that an earlier round has read. Otherwise each round would
// decode all of the retained WAL again.
const driftShares = 5 * time.Minute

// histories caches what has been read from each node's WAL.
type histories struct {
	mu sync.Mutex
	of map[server]*evidence.History
}

// server identifies a node until it restarts, after which its WAL may be different.
type server struct {
	node     string
	identity topology.Identity
}

// history returns the node's WAL history for use as evidence; nil if this work repairs nothing anyway.
func (r *Repair) history(n topology.NodeState) *evidence.History {
	if r == nil {
		return nil
	}
	g, all, drift := r.gate, &r.histories, r.purpose.Work == permit.Drift
	if drift {
		all = &g.histories
		if g.cfg.Verification.Repair != config.RepairRows {
			return nil
		}
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.of == nil {
		all.of = map[server]*evidence.History{}
		if drift {
			time.AfterFunc(driftShares, all.forget)
		}
	}
	key := server{n.Name, n.Identity}
	if all.of[key] == nil {
		s := g.servers[n.Name]
		whole := evidence.NewHistory(history.Open(g.engine, s, n.Name), s.Session, g.cfg.ByColumn...)
		all.of[key] = evidence.WithRecent(whole, history.OpenRecent(g.engine, s, n.Name))
	}
	return all.of[key]
}

func (h *histories) forget() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.of = nil
}

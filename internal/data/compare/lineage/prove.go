// Package lineage checks whether a server has lost transactions in a promotion or restart. The server must still have all of
// its own transactions that other nodes have applied, and all of their transactions that it had confirmed to them. A
// transaction is identified by its commit timestamp, which is the same on all nodes. The comments call the time before the
// promotion or restart the server's previous life.
//
// A promoted server passes only with proof that it lacks nothing. A restarted server passes unless there is proof of a loss,
// because nearly every restart is harmless.
package lineage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// patience is how long an inconclusive check of a promoted server is retried. Meanwhile nodes may catch up, and other
	// readers of the WAL may finish.
	patience = 10 * time.Second
	// promotedLimit and restartedLimit are the timeouts of one attempt.
	promotedLimit, restartedLimit = 2 * time.Minute, 15 * time.Second
)

// Mesh gives access to the servers from which the evidence is read.
type Mesh struct {
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
}

// verdict is the result of an attempt: lacks describes a proved loss, and doubt a possible one. Both are empty if nothing is
// missing, and are worded to follow the node's name.
type verdict struct{ lacks, doubt string }

func (v verdict) and(o verdict) verdict {
	return verdict{cmp.Or(v.lacks, o.lacks), cmp.Or(v.doubt, o.doubt)}
}

func doubt(format string, args ...any) verdict { return verdict{doubt: fmt.Sprintf(format, args...)} }

// Prove checks whether the server of c.Node has lost transactions in a promotion or restart. It does not query the nodes in lost.
// A loss is reported in the Proof's Lacks, not as an error: Prove fails only if ctx ends, or that server stops or restarts
// meanwhile.
func (m Mesh) Prove(ctx context.Context, c planner.Check, lost []string) (topology.Proof, error) {
	first := m.Engine.ObserveAll(ctx, lost...)
	for began := time.Now(); ; {
		l := newAttempt(m, c, first, m.Engine.ObserveAll(ctx, lost...))
		v := l.run(ctx)
		if now := m.Engine.Observe(ctx, c.Node); now.Identity != c.Of || l.self.Identity != c.Of {
			return topology.Proof{}, codes.New(string(planner.NodeUnreachable)).On(c.Node).Transient().
				Remedy("try again when the server is up").
				Errorf("%s",
					cmp.Or(now.Problem, l.self.Problem, "the server restarted again while Healer was checking "+
						"whether its last restart or promotion had lost transactions"))
		}
		proof := topology.Proof{Of: c.Of, Promoted: c.Promoted(), Lacks: v.lacks, Unasked: l.unasked}
		if v.lacks != "" || v.doubt == "" || !c.Promoted() {
			return proof, nil
		}
		if l.hopeless || time.Since(began) > patience {
			proof.Lacks = v.doubt
			return proof, nil
		}
		if err := postgres.Pause(ctx, time.Second); err != nil {
			return topology.Proof{}, err
		}
	}
}

// attempt is the state of one attempt to check a restarted or promoted server for lost transactions.
type attempt struct {
	Mesh
	planner.Check
	// first was observed before self and peers, so its slots show everything that the server confirmed in its previous life.
	first   topology.Observation
	self    topology.NodeState
	peers   []topology.NodeState
	unasked []string
	// hopeless is set if retrying cannot remove the doubt.
	hopeless bool

	// fork is where a promoted server left its timeline.
	fork topology.LSN
	// The server's own commits up to boundary belong to its previous life, and anchor is the last of them. Any lost
	// transaction was committed before horizon.
	boundary, horizon int64
	anchor            engine.Commit
	// since holds, for each origin, the time from which its transactions are checked.
	since map[string]int64
	// has holds the server's commits by time, and commits holds those of each peer.
	has     map[int64]engine.Commit
	commits map[string]engine.Commits
	// equal holds, for each node, the time up to which a readmission or rebuild has copied rows instead of transactions.
	equal map[string]int64
}

func newAttempt(m Mesh, c planner.Check, first, obs topology.Observation) *attempt {
	l := &attempt{Mesh: m, Check: c, first: first}
	l.self, _ = obs.Node(c.Node)
	for _, n := range obs.Nodes {
		was, _ := first.Node(n.Name)
		switch _, reads := l.self.From(n.Name); {
		case n.Name == c.Node || obs.Rebuilding(n.Name):
		case n.Reachable && !n.InRecovery && n.Identity == was.Identity:
			l.peers = append(l.peers, n)
		case reads:
			l.unasked = append(l.unasked, n.Name)
		}
	}
	return l
}

func (l *attempt) run(ctx context.Context) (v verdict) {
	limit := restartedLimit
	if l.Promoted() {
		limit = promotedLimit
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := l.read(ctx); err != nil {
		l.hopeless = errors.Is(err, errUndated)
		return doubt("cannot be checked for lost transactions: %v", err)
	}
	for _, p := range l.peers {
		for _, direction := range []func(context.Context, topology.NodeState) verdict{l.sent, l.received} {
			v = v.and(direction(ctx, p))
			if v.lacks != "" {
				return v
			}
		}
	}
	return v
}

// slotOf finds the slot on a provider from which the subscription reads; zero if it is gone.
func slotOf(provider topology.NodeState, sub topology.Subscription) topology.Slot {
	i := slices.IndexFunc(provider.Slots, func(s topology.Slot) bool { return s.Name == sub.Slot })
	if i < 0 {
		return topology.Slot{}
	}
	return provider.Slots[i]
}

// unlinked returns the verdict for a node that has no known subscription to the provider.
func unlinked(n topology.NodeState, provider string) verdict {
	if sub, unknown := n.UnknownTo(provider); unknown {
		return doubt("cannot be checked for lost transactions: it is unknown whether subscription %s on %s replicates from %s", sub.Name, n.Name, provider)
	}
	return verdict{}
}

func when(at int64) string { return time.UnixMicro(at).UTC().Format("2006-01-02 15:04:05.000000 UTC") }

// Package lineage finds out whether a server that was promoted or restarted continues the history that the other
// nodes know of it: it must have every transaction that they have applied of it, and every one of theirs that it
// had confirmed. A transaction is recognised by its commit timestamp, which is the same on all nodes.
//
// A promoted server has to be shown to lack nothing. Any other is taken to lack nothing unless that is shown,
// because nearly every start is an ordinary one.
package lineage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// patience is how long a doubt about a promoted server is looked at again: nodes catch up, readers of a log end.
	patience = 10 * time.Second
	// promotedLimit and restartedLimit bound one look.
	promotedLimit, restartedLimit = 2 * time.Minute, 15 * time.Second
)

// Mesh is where the evidence is read.
type Mesh struct {
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
}

// verdict is what a look has found; zero if nothing is missing. Both texts have the node as their subject.
type verdict struct{ lacks, doubt string }

func (v verdict) and(o verdict) verdict {
	return verdict{cmp.Or(v.lacks, o.lacks), cmp.Or(v.doubt, o.doubt)}
}

func doubt(format string, args ...any) verdict { return verdict{doubt: fmt.Sprintf(format, args...)} }

// Prove makes a check, without asking the nodes that are lost. It fails only if ctx or that life of the server ends.
func (m Mesh) Prove(ctx context.Context, c planner.Check, lost []string) (topology.Proof, error) {
	first := m.Engine.ObserveAll(ctx, lost...)
	for began := time.Now(); ; {
		l := newLook(m, c, first, m.Engine.ObserveAll(ctx, lost...))
		v := l.run(ctx)
		if now := m.Engine.Observe(ctx, c.Node); now.Identity != c.Of || l.self.Identity != c.Of {
			return topology.Proof{}, &topology.Fault{
				Class: topology.Transient, Code: string(planner.NodeUnreachable), Node: c.Node, Hint: "try again when it is up",
				Err: errors.New(cmp.Or(now.Problem, l.self.Problem, "the server was restarted while it was checked")),
			}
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

// look is one attempt at a check.
type look struct {
	Mesh
	planner.Check
	// first was observed before self and peers. Its slots show all that the server's old life has confirmed.
	first   topology.Observation
	self    topology.NodeState
	peers   []topology.NodeState
	unasked []string
	// hopeless is set if waiting removes no doubt.
	hopeless bool

	// fork is where a promoted server left its timeline.
	fork topology.LSN
	// Its own commits up to boundary are of its old life, and anchor is the last of them. What is lost was
	// committed before horizon.
	boundary, horizon int64
	anchor            engine.Commit
	// since has, by author, the time from which its transactions are looked for.
	since map[string]int64
	// has are the server's commits, by time; commits are the peers'.
	has     map[int64]engine.Commit
	commits map[string]engine.Commits
	// equal has, by node, the time up to which a readmission or rebuild has exchanged rows in place of transactions.
	equal map[string]int64
}

func newLook(m Mesh, c planner.Check, first, obs topology.Observation) *look {
	l := &look{Mesh: m, Check: c, first: first}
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

func (l *look) run(ctx context.Context) (v verdict) {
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
			if v = v.and(direction(ctx, p)); v.lacks != "" {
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

// unlinked is the verdict about a node that is not known to read from another.
func unlinked(n topology.NodeState, provider string) verdict {
	if sub, unknown := n.UnknownTo(provider); unknown {
		return doubt("cannot be checked for lost transactions: nothing shows whether subscription %s of %s reads from %s", sub.Name, n.Name, provider)
	}
	return verdict{}
}

func when(at int64) string { return time.UnixMicro(at).UTC().Format("2006-01-02 15:04:05.000000 UTC") }

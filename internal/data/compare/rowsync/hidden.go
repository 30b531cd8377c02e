package rowsync

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/access"
	"healer/internal/mesh"
	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/topology"
)

// A commit that waits for synchronous standbys is hidden on its own node, while subscribers may already have applied or skipped
// it. Its rows would look different where they are right, and equal where the change is missing.

const (
	// starvedLimit is for how long a node's standbys must have received nothing before they count as unable to confirm.
	starvedLimit = 5 * time.Second
	// hiddenLimit is how long one barrier waits for hidden commits.
	hiddenLimit = 30 * time.Second
	// hiddenPoll is the longest pause between two checks for hidden commits.
	hiddenPoll = 200 * time.Millisecond
)

// untilVisible extends the mode's barrier: it also waits until each node of the group shows the commits that it has sent.
func untilVisible(g *mesh.Group, m Mode) bykey.Barrier {
	var origins []*hidingNode
	for _, n := range g.Nodes {
		unread := !slices.ContainsFunc(g.Nodes, func(peer topology.NodeState) bool { return peer.Name != n.Name && !fences(peer, n) })
		if n.StandbyNames == "" || unread && !m.Repair { // a preview must not wait for what only the repair can end
			continue
		}
		origins = append(origins, &hidingNode{NodeState: n, server: g.Server(n.Name), unrelated: m.Unrelated[n.Name], mayEnd: m.Repair && withholdsConfirmer(g, n)})
	}
	return func(ctx context.Context) error {
		if err := m.Barrier(ctx); err != nil {
			return err
		}
		return parallel.Each(origins, func(_ int, n *hidingNode) error { return n.await(ctx) })
	}
}

func fences(reader, origin topology.NodeState) bool {
	_, fenced := reader.FenceOf(origin.Name)
	return fenced
}

// withholdsConfirmer reports whether a node of the group may be unable to confirm n's commits until its rows have been repaired.
// The commits and the repair could then wait for each other.
func withholdsConfirmer(g *mesh.Group, n topology.NodeState) bool {
	return slices.ContainsFunc(g.Nodes, func(peer topology.NodeState) bool {
		return peer.Name != n.Name && (term.Unverified(g.Seen, peer.Name) || g.Seen.Rebuilding(peer.Name) || fences(peer, n))
	})
}

// hidingNode is a node whose commits wait for synchronous standbys.
type hidingNode struct {
	topology.NodeState
	server    mesh.Server
	unrelated []uint32
	// mayEnd allows ending the sessions whose commits nobody confirms.
	mayEnd bool

	mu sync.Mutex
	// received is how far the standbys were last seen to be, and since is when they were first seen there. Both outlast a barrier,
	// so that clients which keep coming do not delay each barrier anew.
	received topology.LSN
	since    time.Time
}

// await returns when the commits that are hidden now are visible.
func (n *hidingNode) await(ctx context.Context) error {
	xids, err := access.HiddenCommits(ctx, n.server)
	xids = slices.DeleteFunc(xids, func(xid uint32) bool { return slices.Contains(n.unrelated, xid) })
	for began := time.Now(); err == nil && len(xids) > 0; xids, err = access.StillHidden(ctx, n.server, xids) {
		if time.Since(began) > hiddenLimit {
			return codes.New("commits_wait").On(n.Name).Transient().Errorf("rows cannot be compared while %d commits "+
				"wait for confirmation by synchronous replication", len(xids))
		}
		if err := n.endIfStarved(ctx, xids); err != nil {
			return err
		}
		if err := postgres.Pause(ctx, min(time.Since(began)+time.Millisecond, hiddenPoll)); err != nil {
			return fmt.Errorf("cannot compare rows while commits on %s wait for confirmation by synchronous replication: %w", n.Name, err)
		}
	}
	return err
}

// endIfStarved ends the sessions of the transactions if that is allowed, and the standbys that could confirm them stand still.
func (n *hidingNode) endIfStarved(ctx context.Context, xids []uint32) error {
	if !n.mayEnd {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	received, err := access.QuorumReceived(ctx, n.server, quorum.Parse(n.StandbyNames).Needed)
	if err != nil {
		return err
	}
	if n.since.IsZero() || received > n.received {
		n.received, n.since = received, time.Now()
	}
	if time.Since(n.since) < starvedLimit {
		return nil
	}
	return access.EndTransactions(ctx, n.server, n.Name, xids)
}

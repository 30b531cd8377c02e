package agent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/keeper"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// keeperStore is the keeper's access to the servers.
type keeperStore struct {
	engine *engine.Engine
	node   string
	// peers are the other nodes of the cluster.
	peers []string
	view  *view
	// ends gets the end of the node's log from each sample.
	ends *logEnds
	// last is the last reading of the node; only the sampler uses it.
	last *seen
	// unverified is the position from which on the node's log has still to be read for the
	// comparison of rows; 0 if it is not read.
	unverified func() topology.LSN
	// held is the slot that stays there.
	held string
	// world is what the agent knows by its last observation.
	world func() planner.World
}

// seen is a reading of a node, with its time.
type seen struct {
	node topology.NodeState
	at   time.Time
	// twice is true if two readings found the same end of the log. A commit reaches the log before
	// the progress reaches memory, so only the second one is sure to show both.
	twice bool
	// proven is as in the keeper.Sample that it was taken for.
	proven map[string]topology.Identity
}

// seenFor is how long a reading is reused while the node flushes nothing: settings, which are not
// in the log, may change meanwhile.
const seenFor = 10 * time.Second

// settled reports whether only new WAL could change the next sample: nothing is missing, and every
// provider is known.
func (k keeperStore) settled() bool {
	n := k.last.node
	_, blocked := n.Blocked()
	return k.last.twice && n.Reachable && !n.InRecovery && !blocked && time.Since(k.last.at) < seenFor && len(k.unknown(n)) == 0
}

// unknown are the subscriptions whose provider is not known yet. Once every other node is the
// provider of some subscription, the rest read from outside the cluster.
func (k keeperStore) unknown(n topology.NodeState) []string {
	var names []string
	providers := map[string]bool{}
	for _, sub := range n.Subscriptions {
		if sub.Provider == "" {
			names = append(names, sub.Name)
		}
		providers[sub.Provider] = true
	}
	if !slices.ContainsFunc(k.peers, func(peer string) bool { return !providers[peer] }) {
		return nil
	}
	return names
}

// observe reads the node, unless its log has not grown since the last reading: then nothing was
// applied either. It returns when the log was seen to end there.
func (k keeperStore) observe(ctx context.Context, proven map[string]topology.Identity) (topology.NodeState, time.Time) {
	before := k.last.node
	n, at, shared := k.observed()
	if k.settled() {
		if end, err := k.engine.LogEnd(ctx, before); err == nil && end == before.Flushed {
			return before, time.Now()
		}
		shared = false
	}
	if !shared || !maps.Equal(proven, k.last.proven) { // a new life needs a reading that began after it was known
		n = k.read(ctx)
		at = time.Now()
	}
	same := before.Reachable && n.Reachable && before.Identity == n.Identity && before.Flushed == n.Flushed
	*k.last = seen{n, at, same, proven}
	return n, at
}

func (k keeperStore) read(ctx context.Context) topology.NodeState {
	if k.view.steady.Load() {
		return k.engine.Glance(ctx, k.node).Nodes[0]
	}
	return k.engine.Observe(ctx, k.node)
}

// samplesApart is the least time between the end of a sample and the begin of a reading that serves as the next: the
// keeper's default interval. See keeper.History.Observe.
const samplesApart = 200 * time.Millisecond

// observed returns the node as the reconcile loop has last read it, and whether that can serve as the next sample. While
// nodes are written, that loop reads them every second or two.
func (k keeperStore) observed() (_ topology.NodeState, at time.Time, serves bool) {
	obs, at := k.view.snapshot()
	n, _ := obs.Node(k.node)
	return n, at, n.Reachable && n.Clock.Sent.Sub(k.last.at) >= samplesApart && time.Since(at) <= activePause
}

// Sample implements keeper.Store. Nothing is made on a server that lacks a prerequisite.
func (k keeperStore) Sample(ctx context.Context) (keeper.Sample, error) {
	proven := k.proven() // first, so that the progress is of these lives
	n, at := k.observe(ctx, proven)
	if !n.Reachable {
		return keeper.Sample{}, fmt.Errorf("cannot read %s: %s", k.node, n.Problem)
	}
	k.ends.readOwn(k.node, n, at)
	if f, blocked := n.Blocked(); blocked {
		return keeper.Sample{}, fmt.Errorf("%s is not ready (%s): %s; %s", k.node, f.Code, f.Detail, f.Remedy)
	}
	s := keeper.Sample{Identity: n.Identity, Flushed: n.Flushed, Progress: map[string]topology.LSN{}, Unknown: k.unknown(n), Proven: proven, Slots: n.Slots}
	for _, sub := range n.Subscriptions {
		if sub.Provider != "" {
			s.Progress[sub.Provider] = max(s.Progress[sub.Provider], sub.Progress)
		}
	}
	return s, nil
}

// proven leaves out a mark of an earlier life, such as a restored backup has.
func (k keeperStore) proven() map[string]topology.Identity {
	out := map[string]topology.Identity{}
	for _, n := range k.view.observation().Nodes {
		if n.Reachable && n.Proven == n.Identity {
			out[n.Name] = n.Proven
		}
	}
	return out
}

// PeerProgress implements keeper.Store.
func (k keeperStore) PeerProgress(ctx context.Context, peer string) (keeper.PeerView, error) {
	if progress, relayed := k.world().ProgressBeyondRelay(peer); relayed {
		return keeper.PeerView{Name: peer, Reachable: true, Progress: progress}, nil
	}
	progress, err := k.engine.ProgressAll(ctx, peer)
	if err != nil {
		return keeper.PeerView{}, err
	}
	gaps, err := k.engine.Gaps(ctx, peer)
	if err != nil {
		return keeper.PeerView{}, err
	}
	v := keeper.PeerView{Name: peer, Reachable: true, Progress: maps.Clone(progress)}
	for _, g := range gaps {
		v.Gaps = append(v.Gaps, g.Origin)
	}
	return v, nil
}

// Slots implements keeper.Store.
func (k keeperStore) Slots(ctx context.Context) ([]topology.Slot, error) {
	return k.engine.Slots(ctx, k.node)
}

// CreateSeed implements keeper.Store. The publications come first: one that is younger than the
// slot's WAL cannot decode it.
func (k keeperStore) CreateSeed(ctx context.Context, peer string) error {
	if _, err := k.engine.EnsurePublication(ctx, k.node); err != nil {
		return err
	}
	return k.engine.CreateSeed(ctx, k.node, peer)
}

// Promote implements keeper.Store.
func (k keeperStore) Promote(ctx context.Context, peer string) error {
	return k.engine.Promote(ctx, k.node, peer)
}

// Advance implements keeper.Store.
func (k keeperStore) Advance(ctx context.Context, slot string, to topology.LSN) error {
	_, err := k.engine.AdvanceSlot(ctx, k.node, slot, to)
	return err
}

// needed keeps the slot back at which the comparison of rows begins after a restart.
func (k keeperStore) needed(slot string, to topology.LSN) topology.LSN {
	if at := k.unverified(); at != 0 && at < to && to-at < unverifiedLimit && slot == k.held {
		return at
	}
	return to
}

// unverifiedLimit bounds how much more WAL a slot keeps for the comparison of rows.
const unverifiedLimit = 256 << 20

// StandbySnapshot implements keeper.Store.
func (k keeperStore) StandbySnapshot(ctx context.Context) error {
	return k.engine.StandbySnapshot(ctx, k.node)
}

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

// keeperStore implements keeper.Store: it gives the slot keeper its access to the servers.
type keeperStore struct {
	engine *engine.Engine
	node   string
	// peers are the other nodes of the cluster.
	peers []string
	view  *view
	// ends receives the node's flushed LSN from each sample.
	ends *walEnds
	// last is the node's state as it was last read. Only Sample uses it.
	last *nodeReading
	// unverified returns the LSN from which the continuous comparison still has to read the node's WAL; 0 if that comparison is
	// off.
	unverified func() topology.LSN
	// held is the slot that is kept at that LSN.
	held string
	// world returns the planner's input for the last observation.
	world func() planner.World
	disk  *walDisk
}

// nodeReading is the state of a node, and the time when it was read.
type nodeReading struct {
	node topology.NodeState
	at   time.Time
	// twice is true if two readings in a row found the same flushed LSN. A commit reaches the WAL before the replication
	// origin's progress is updated in shared memory, so only the second reading is sure to show both.
	twice bool
	// proven is the keeper.Sample.Proven of the sample for which the node was read.
	proven map[string]topology.Identity
}

// readingLifetime is how long the node's last read state is reused while the node flushes no WAL. It is limited because settings
// can change without any WAL being written.
const readingLifetime = 10 * time.Second

// readingReusable reports whether the node's last read state stays valid until the node writes more WAL: it is recent and
// confirmed, the node is ready, and the provider of every subscription is known.
func (k keeperStore) readingReusable() bool {
	n := k.last.node
	_, blocked := n.Blocked()
	return k.last.twice && n.Reachable && !n.InRecovery && !blocked && time.Since(k.last.at) < readingLifetime && len(k.unknown(n)) == 0
}

// unknown returns the subscriptions whose provider has not been identified yet. Once every other node is the provider of some
// subscription, it returns none, because the rest must read from outside the cluster.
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

// observe reads the node. It reuses the last result if the node's WAL has not grown since, because then nothing was applied
// either. It also returns the time at which the flushed LSN was read.
func (k keeperStore) observe(ctx context.Context, proven map[string]topology.Identity) (topology.NodeState, time.Time) {
	before := k.last.node
	n, at, shared := k.observed()
	if k.readingReusable() {
		if end, err := k.engine.LogEnd(ctx, before); err == nil && end == before.Flushed {
			return before, time.Now()
		}
		shared = false
	}
	if !shared || !maps.Equal(proven, k.last.proven) { // after a peer's restart, the reading must start after that became known
		n = k.read(ctx)
		at = time.Now()
	}
	same := before.Reachable && n.Reachable && before.Identity == n.Identity && before.Flushed == n.Flushed
	*k.last = nodeReading{n, at, same, proven}
	return n, at
}

func (k keeperStore) read(ctx context.Context) topology.NodeState {
	if k.view.steady.Load() {
		return k.engine.Glance(ctx, k.node).Nodes[0]
	}
	return k.engine.Observe(ctx, k.node)
}

// samplesApart is the minimum time between the end of one sample and the moment at which the node is read for the next. It equals
// the keeper's default interval. See keeper.History.Observe.
const samplesApart = 200 * time.Millisecond

// observed returns the node's state as the reconcile loop last read it, and whether it can serve as the next sample. While there
// are writes, that loop reads all nodes every second or two.
func (k keeperStore) observed() (_ topology.NodeState, at time.Time, serves bool) {
	obs, at := k.view.snapshot()
	n, _ := obs.Node(k.node)
	return n, at, n.Reachable && n.Clock.Sent.Sub(k.last.at) >= samplesApart && time.Since(at) <= activePause
}

// Sample implements keeper.Store. It fails for a server that lacks a prerequisite, so that no slot is created there.
func (k keeperStore) Sample(ctx context.Context) (keeper.Sample, error) {
	proven := k.proven() // read first, so that the progress belongs to these identities
	n, at := k.observe(ctx, proven)
	if !n.Reachable {
		return keeper.Sample{}, fmt.Errorf("cannot read %s: %s", k.node, n.Problem)
	}
	k.ends.readOwn(k.node, n, at)
	if f, blocked := n.Blocked(); blocked {
		return keeper.Sample{}, fmt.Errorf("cannot create recovery slots, because %s is not ready (%s): %s; %s", k.node, f.Code, f.Detail, f.Remedy)
	}
	s := keeper.Sample{Identity: n.Identity, Flushed: n.Flushed, Progress: map[string]topology.LSN{}, Unknown: k.unknown(n), Proven: proven, Slots: n.Slots}
	for _, sub := range n.Subscriptions {
		if sub.Provider != "" {
			s.Progress[sub.Provider] = max(s.Progress[sub.Provider], sub.Progress)
		}
	}
	return s, nil
}

// proven returns the identity of each node that has a record on its server that it was checked for lost transactions. It ignores
// a record that was made for an earlier identity, such as one restored from a backup.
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

// CreateSeed implements keeper.Store. It creates the publications first, because WAL that is older than a publication cannot be
// decoded with it.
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

// needed limits how far a slot is advanced. It holds one slot back at the LSN where the continuous comparison would resume
// after a restart.
func (k keeperStore) needed(slot string, to topology.LSN) topology.LSN {
	limit := topology.LSN(unverifiedLimit)
	if budget := k.disk.reading().budget; budget > 0 {
		limit = min(limit, topology.LSN(budget)/2)
	}
	if at := k.unverified(); at != 0 && at < to && to-at < limit && slot == k.held {
		return at
	}
	return to
}

// unverifiedLimit is the most WAL that a slot additionally retains for the continuous comparison.
const unverifiedLimit = 256 << 20

// StandbySnapshot implements keeper.Store.
func (k keeperStore) StandbySnapshot(ctx context.Context) error {
	return k.engine.StandbySnapshot(ctx, k.node)
}

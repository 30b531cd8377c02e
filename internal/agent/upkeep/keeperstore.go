package upkeep

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/internal/agent/facts"
	"healer/internal/agent/memory"
	"healer/internal/agent/observe"
	"healer/keeper"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// KeeperStore gives the keeper of the node's recovery and history slots its access to the servers.
type KeeperStore struct {
	Node     string
	Engine   *engine.Engine
	Servers  map[string]*postgres.Server
	View     *observe.View
	Snapshot func() planner.World
	Ends     *memory.WALEnds
	Disk     *facts.WALDisk
	// Peers are the other nodes of the cluster.
	Peers []string
	// Unverified returns the LSN from which the continuous comparison still has to read the node's WAL; 0 if that
	// comparison is off. Held is the slot that is kept at that LSN.
	Unverified func() topology.LSN
	Held       string

	// last is the node's state as it was last read. Only Sample uses it.
	last nodeReading
}

// nodeReading is the state of a node, and the time when it was read.
type nodeReading struct {
	node topology.NodeState
	at   time.Time
	// twice is true if two readings in a row found the same flushed LSN. A commit reaches the WAL before the
	// replication origin's progress is updated in shared memory, so only the second reading is sure to show both.
	twice bool
	// proven is the keeper.Sample.Proven of the sample for which the node was read.
	proven map[string]topology.Identity
}

// readingLifetime is how long the node's last read state is reused while the node flushes no WAL. It is limited because
// settings can change without any WAL being written.
const readingLifetime = 10 * time.Second

// readingReusable reports whether the node's last read state stays valid until the node writes more WAL: it is recent
// and confirmed, the node is ready, and the provider of every subscription is known.
func (k *KeeperStore) readingReusable() bool {
	n := k.last.node
	current := k.last.twice && time.Since(k.last.at) < readingLifetime
	return current && ready(n) && len(k.unknown(n)) == 0
}

// ready reports whether a node answers, takes writes and has all prerequisites.
func ready(n topology.NodeState) bool {
	_, blocked := n.Blocked()
	return n.Reachable && !n.InRecovery && !blocked
}

// unknown returns the subscriptions whose provider has not been identified yet. Once every other node is the provider
// of some subscription, it returns none, because the rest must read from outside the cluster.
func (k *KeeperStore) unknown(n topology.NodeState) []string {
	var names []string
	providers := map[string]bool{}
	for _, sub := range n.Subscriptions {
		if sub.Provider == "" {
			names = append(names, sub.Name)
		}
		providers[sub.Provider] = true
	}
	if !slices.ContainsFunc(k.Peers, func(peer string) bool { return !providers[peer] }) {
		return nil
	}
	return names
}

// observe reads the node. It reuses the last result if the node's WAL has not grown since, because then nothing was
// applied either. It also returns the time at which the flushed LSN was read.
func (k *KeeperStore) observe(
	ctx context.Context, proven map[string]topology.Identity,
) (topology.NodeState, time.Time) {
	before := k.last.node
	n, at, shared := k.observed()
	if k.readingReusable() {
		if end, err := k.Engine.LogEnd(ctx, before); err == nil && end == before.Flushed {
			return before, time.Now()
		}
		shared = false
	}
	// After a peer's restart, the reading must start after that became known.
	if !shared || !maps.Equal(proven, k.last.proven) {
		n = k.read(ctx)
		at = time.Now()
	}
	same := before.Identity == n.Identity && before.Flushed == n.Flushed
	k.last = nodeReading{node: n, at: at, twice: before.Reachable && n.Reachable && same, proven: proven}
	return n, at
}

func (k *KeeperStore) read(ctx context.Context) topology.NodeState {
	if k.View.Steady() {
		return k.Engine.Glance(ctx, k.Node).Nodes[0]
	}
	return k.Engine.Observe(ctx, k.Node)
}

// samplesApart is the minimum time between the end of one sample and the moment at which the node is read for the next.
// It equals the keeper's default interval. See keeper.History.Observe.
const samplesApart = 200 * time.Millisecond

// observed returns the node's state as the reconcile loop last read it, and whether it can serve as the next sample.
// While there are writes, that loop reads all nodes every second or two.
func (k *KeeperStore) observed() (_ topology.NodeState, at time.Time, serves bool) {
	obs, at := k.View.Latest()
	n, _ := obs.Node(k.Node)
	return n, at, n.Reachable && n.Clock.Sent.Sub(k.last.at) >= samplesApart && time.Since(at) <= observe.ActivePause
}

// Sample implements keeper.Store. It fails for a server that lacks a prerequisite, so that no slot is created there.
func (k *KeeperStore) Sample(ctx context.Context) (keeper.Sample, error) {
	proven := k.proven() // read first, so that the progress belongs to these identities
	n, at := k.observe(ctx, proven)
	if !n.Reachable {
		return keeper.Sample{}, fmt.Errorf("cannot read %s: %s", k.Node, n.Problem)
	}
	k.Ends.ReadOwn(k.Node, n, at)
	if f, blocked := n.Blocked(); blocked {
		return keeper.Sample{}, fmt.Errorf("cannot create recovery slots, because %s is not ready (%s): %s; %s",
			k.Node, f.Code, f.Detail, f.Remedy)
	}
	s := keeper.Sample{
		Identity: n.Identity, Flushed: n.Flushed, Progress: map[string]topology.LSN{}, Unknown: k.unknown(n),
		Proven: proven, Slots: n.Slots,
	}
	for _, sub := range n.Subscriptions {
		if sub.Provider != "" {
			s.Progress[sub.Provider] = max(s.Progress[sub.Provider], sub.Progress)
		}
	}
	return s, nil
}

// proven returns the identity of each node that has a record on its server that it was checked for lost transactions.
// It ignores a record that was made for an earlier identity, such as one restored from a backup.
func (k *KeeperStore) proven() map[string]topology.Identity {
	out := map[string]topology.Identity{}
	for _, n := range k.View.Observation().Nodes {
		if n.Reachable && n.Proven == n.Identity {
			out[n.Name] = n.Proven
		}
	}
	return out
}

// PeerProgress implements keeper.Store.
func (k *KeeperStore) PeerProgress(ctx context.Context, peer string) (keeper.PeerView, error) {
	if progress, relayed := k.Snapshot().ProgressBeyondRelay(peer); relayed {
		return keeper.PeerView{Name: peer, Reachable: true, Progress: progress}, nil
	}
	progress, err := k.Engine.ProgressAll(ctx, peer)
	if err != nil {
		return keeper.PeerView{}, err
	}
	gaps, err := k.Engine.Gaps(ctx, peer)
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
func (k *KeeperStore) Slots(ctx context.Context) ([]topology.Slot, error) {
	return k.Engine.Slots(ctx, k.Node)
}

// CreateSeed implements keeper.Store. It creates the publications first, because WAL that is older than a publication
// cannot be decoded with it.
func (k *KeeperStore) CreateSeed(ctx context.Context, peer string) error {
	if _, err := k.Engine.EnsurePublication(ctx, k.Node); err != nil {
		return err
	}
	return k.Engine.CreateSeed(ctx, k.Node, peer)
}

// Promote implements keeper.Store.
func (k *KeeperStore) Promote(ctx context.Context, peer string) error {
	return k.Engine.Promote(ctx, k.Node, peer)
}

// Advance implements keeper.Store.
func (k *KeeperStore) Advance(ctx context.Context, slot string, to topology.LSN) error {
	_, err := k.Engine.AdvanceSlot(ctx, k.Node, slot, to)
	return err
}

// Needed limits how far a slot is advanced. It holds one slot back at the LSN where the continuous comparison would
// resume after a restart.
func (k *KeeperStore) Needed(slot string, to topology.LSN) topology.LSN {
	if slot != k.Held {
		return to
	}
	limit := topology.LSN(unverifiedLimit)
	if budget := k.Disk.Reading().Budget; budget > 0 {
		limit = min(limit, topology.LSN(budget)/2)
	}
	if at := k.Unverified(); at != 0 && at < to && to-at < limit {
		return at
	}
	return to
}

// unverifiedLimit is the most WAL that a slot additionally retains for the continuous comparison.
const unverifiedLimit = 256 << 20

// StandbySnapshot implements keeper.Store.
func (k *KeeperStore) StandbySnapshot(ctx context.Context) error {
	return k.Engine.StandbySnapshot(ctx, k.Node)
}

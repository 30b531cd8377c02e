package keeper

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"healer/internal/concurrent/beat"
	"healer/topology"
)

// Keeper maintains the slots of one node. One goroutine samples the node itself, and for each peer a slotLoop reads that peer
// and acts on its slot. So waiting for a slow peer, or for the creation of a slot, does not delay the other slots.
type Keeper struct {
	node     string
	store    Store
	interval time.Duration
	limits   Limits
	needed   func(slot string, to topology.LSN) topology.LSN
	onEvent  func(Event)
	log      *slog.Logger
	loops    []*slotLoop
	trail    *historySlotLoop

	stop context.CancelFunc
	done sync.WaitGroup

	// snapshotAt is the flushed LSN at the last standby snapshot. Only the sampling goroutine uses these two fields.
	snapshotAt     topology.LSN
	snapshotFailed bool

	mu      sync.Mutex
	history *History
	flushed topology.LSN
	slots   []topology.Slot
	problem string
	// longTxns are the server's long transactions, as recorded by the historySlotLoop.
	longTxns longTxns
	// quiet counts the consecutive samples that found no new WAL.
	quiet int
	// shared is when slots last became failover slots.
	shared time.Time
	// woken is closed, and replaced, by Wake, to end the back-off of the loops that wait on it.
	woken chan struct{}
}

const (
	// After quietSamples samples without new WAL, the node counts as idle, and the loops run only every quietPause.
	quietSamples = 10
	quietPause   = beat.Slow
)

// New checks the options; nothing runs before Start.
func New(o Options) (*Keeper, error) {
	if o.Node == "" || o.Store == nil {
		return nil, errors.New("programming error: the Go caller of keeper.New must set Options.Node and Options.Store")
	}
	if slices.Contains(o.Peers, o.Node) {
		return nil, errors.New("programming error: the Go caller of keeper.New must not list the node itself, " + o.Node + ", in Options.Peers")
	}
	k := &Keeper{
		node: o.Node, store: o.Store, needed: o.Needed, onEvent: o.OnEvent, log: o.Log, woken: make(chan struct{}),
		interval: orDefault(o.Interval, 200*time.Millisecond), limits: o.Limits.withDefaults(),
	}
	k.log = cmp.Or(k.log, slog.New(slog.DiscardHandler))
	if k.onEvent == nil {
		k.onEvent = func(Event) {}
	}
	k.history = NewHistory(k.limits.History)
	for _, p := range slices.Sorted(slices.Values(o.Peers)) {
		k.loops = append(k.loops, &slotLoop{k: k, peer: p, status: PeerStatus{Peer: p, Phase: Hold, Why: "not read yet"}})
	}
	if o.Trail != nil {
		k.trail = &historySlotLoop{k: k, store: o.Trail, window: o.Window}
	}
	return k, nil
}

// Start begins to keep the slots, until ctx ends or Stop is called. It returns
// at once and must be called only once.
func (k *Keeper) Start(ctx context.Context) {
	ctx, k.stop = context.WithCancel(ctx)
	k.done.Go(func() { k.loop(ctx, k.sample) })
	for _, l := range k.loops {
		k.done.Go(func() { k.loop(ctx, l.tick) })
	}
	if k.trail != nil {
		k.done.Go(func() { k.loop(ctx, k.trail.tick) })
	}
}

// Stop ends the loops and waits for them; the calls in flight are cancelled.
// Slots stay as they are.
func (k *Keeper) Stop() {
	if k.stop != nil {
		k.stop()
	}
	k.done.Wait()
}

// Wake ends any back-off after failures. Call it when the server has just come back, because a promoted standby
// retains no WAL until it has a slot.
func (k *Keeper) Wake() {
	k.mu.Lock()
	defer k.mu.Unlock()
	close(k.woken)
	k.woken = make(chan struct{})
}

// Newest returns the newest LSN in this node's WAL that is known to precede all of origin's transactions after the given
// progress, or false if there is none.
func (k *Keeper) Newest(origin string, progress topology.LSN) (topology.LSN, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.history.Newest(origin, progress)
}

// loop calls tick until ctx ends. It waits a whole interval between the end of one call and the start of the next, because
// History needs its samples that far apart. After each failure the pause doubles, up to Limits.Backoff.
func (k *Keeper) loop(ctx context.Context, tick func(context.Context) error) {
	pause := k.interval
	for {
		k.mu.Lock()
		woken := k.woken
		k.mu.Unlock()
		if err := tick(ctx); err == nil {
			pause, woken = k.pause(), nil
		} else {
			pause = min(2*pause, max(k.limits.Backoff, k.interval))
		}
		select {
		case <-ctx.Done():
			return
		case <-woken:
			pause = k.interval
		case <-time.After(pause):
		}
	}
}

// pause is the time between two ticks.
func (k *Keeper) pause() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case k.interval >= quietPause:
		return beat.After(time.Now(), k.interval)
	case k.quiet >= quietSamples:
		return max(k.interval, beat.Until(time.Now(), quietPause))
	}
	return k.interval
}

// sample reads the node once and adds the result to the history.
func (k *Keeper) sample(ctx context.Context) error {
	read, cancel := context.WithTimeout(ctx, k.limits.Read)
	defer cancel()
	s, err := k.store.Sample(read)
	if ctx.Err() != nil {
		return nil
	}
	k.sampled(s, err)
	if err != nil {
		return err
	}
	k.logSnapshot(read, s.Flushed)
	return nil
}

// missing reports whether the last sample shows that the peer's recovery slot is gone or has
// lost its WAL.
func (k *Keeper) missing(peer string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	slot, ok := find(k.slots, topology.SlotRecovery, peer)
	return len(k.slots) > 0 && (!ok || slot.WALStatus == walLost)
}

// flushedNow is the node's flushed LSN as last sampled.
func (k *Keeper) flushedNow() topology.LSN {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.flushed
}

func (k *Keeper) sampled(s Sample, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	was := k.problem
	switch {
	case err != nil:
		k.problem = err.Error()
		k.history.Interrupt()
	case len(s.Unknown) > 0:
		k.problem = "it is not known which node subscription " + s.Unknown[0] + " reads from"
		k.history.Observe(s)
	default:
		k.problem = ""
		k.history.Observe(s)
	}
	if err == nil {
		k.quiet++
		if s.Flushed != k.flushed {
			k.quiet = 0
		}
		k.flushed, k.slots = s.Flushed, s.Slots
	}
	switch {
	case was == "" && k.problem != "":
		k.log.Warn("recovery slots cannot be advanced, so they retain more WAL: "+k.problem, "node", k.node)
	case was != "" && k.problem == "":
		k.log.Info("the node can be read again", "node", k.node)
	}
}

// logSnapshot writes a standby snapshot once enough WAL has been written since the last one, so that restart_lsn can follow
// when slots are advanced. A failure is not fatal: slots still advance, and clones just read more WAL.
func (k *Keeper) logSnapshot(ctx context.Context, flushed topology.LSN) {
	if flushed >= k.snapshotAt && int64(flushed-k.snapshotAt) < k.limits.SnapshotBytes { //nolint:gosec // a distance
		return
	}
	err := k.store.StandbySnapshot(ctx)
	if err == nil {
		k.snapshotAt = flushed
	} else if ctx.Err() == nil && !k.snapshotFailed {
		k.log.Warn("cannot log a standby snapshot: a recovery will read more WAL than it needs", "node", k.node, "error", err)
	}
	k.snapshotFailed = err != nil
}

// longTransactions returns the WAL ranges of long transactions, which a slot should cross in a single advance.
func (k *Keeper) longTransactions() []longTxn {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.longTxns.current(time.Now())
}

// trackLongTxns updates the long transactions from the node's state as just read.
func (k *Keeper) trackLongTxns(ctx context.Context, t topology.Trail) {
	k.mu.Lock()
	ended := k.longTxns.note(t, time.Now())
	k.mu.Unlock()
	if ended {
		_ = bounded(ctx, k.limits.Read, "log a snapshot", k.store.StandbySnapshot) // on failure, the transaction is only decoded once more
	}
}

// decide says what to do about the slot that this node keeps for a peer. It calls Decide with the current history, under the
// lock.
func (k *Keeper) decide(v PeerView, slots []topology.Slot) Action {
	k.mu.Lock()
	defer k.mu.Unlock()
	return Decide(k.history, v, slots)
}

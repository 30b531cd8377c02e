package drift

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/internal/concurrent/beat"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/topology"
)

// Options configure a Watcher.
type Options struct {
	Source
	// Observation returns the latest observation, and End the last known end of a node's WAL.
	Observation func() topology.Observation
	End         func(node string) topology.LSN
	// Every is the minimum time between two queries to a node that is being written to.
	Every time.Duration
	// Settle is for how long a schema that keeps changing is left unread. Reading it would slow the migrations down.
	Settle time.Duration
	// Baseline lists the problems that existed when the agent first saw the nodes. It is the value that was last passed to Store.
	Baseline Baseline
	Store    func(Baseline)
}

// Watcher keeps the current schemas of all nodes, and the problems that have appeared since the agent first saw the nodes. It is
// safe for concurrent use.
type Watcher struct {
	o       Options
	changed chan struct{}

	// looking is held during one poll of all nodes, and guards the two fields below it.
	looking  sync.Mutex
	trackers map[string]*nodeTracker
	compared map[string]*catalog.Snapshot

	mu     sync.Mutex
	latest map[string]*catalog.Snapshot
	fresh  Report
	ages   ages
	// confirmed is when the last poll began that left no schema unread.
	confirmed time.Time

	settling atomic.Bool
}

// NewWatcher returns a Watcher that has not read anything yet.
func NewWatcher(o Options) *Watcher {
	w := &Watcher{
		o: o, changed: make(chan struct{}, 1), trackers: map[string]*nodeTracker{}, latest: map[string]*catalog.Snapshot{},
	}
	for node := range o.Servers {
		w.trackers[node] = &nodeTracker{}
	}
	return w
}

// Check reads the schemas that may have changed. It should be called about once a second.
func (w *Watcher) Check(ctx context.Context) error {
	_, err := w.look(ctx, false)
	return err
}

// Refresh returns once Latest includes every change that was committed before the call, except on the nodes that it returns.
// These could not be read, as when their schema keeps changing, and Latest still has an earlier schema of them.
func (w *Watcher) Refresh(ctx context.Context) (unread []string) {
	unread, _ = w.look(ctx, true)
	return unread
}

// Latest returns the last schema read from each node, without the objects in schema.local. A node's pointer stays the same until
// its schema changes.
func (w *Watcher) Latest() map[string]*catalog.Snapshot {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.latest)
}

// Changed receives a value when Latest has changed. It supports only one reader.
func (w *Watcher) Changed() <-chan struct{} { return w.changed }

// Settling reports whether Check is leaving a schema unread, because it keeps changing; see Options.Settle.
func (w *Watcher) Settling() bool { return w.settling.Load() }

// Lasting returns the problems that are not among the pre-existing ones and have existed for at least minAge. They do not
// age while a schema is unread, because the migration that keeps it busy may have reached all nodes by now.
func (w *Watcher) Lasting(now time.Time) Report {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now.Sub(w.confirmed) < unreadLimit {
		now = w.confirmed
	}
	return w.ages.lasted(w.fresh, now)
}

func (w *Watcher) look(ctx context.Context, force bool) (unread []string, _ error) {
	w.looking.Lock()
	defer w.looking.Unlock()
	r := round{
		Source: w.o.Source, obs: w.o.Observation(), every: w.o.Every, settle: w.o.Settle,
		force: force, relist: len(w.fresh.Unpublished) > 0,
	}
	began := time.Now()
	nodes := Comparable(r.obs)
	read := make([]bool, len(nodes))
	errs := parallel.Errors(nodes, func(i int, n topology.NodeState) (err error) {
		read[i], err = w.trackers[n.Name].look(ctx, r, n, w.o.End(n.Name))
		return err
	})
	settling := false
	for i, n := range nodes {
		changes := w.trackers[n.Name].changes
		settling = settling || changes.ongoing && time.Since(changes.first) < r.settle
		if errs[i] != nil {
			unread = append(unread, n.Name)
		}
	}
	w.settling.Store(settling)
	if ctx.Err() != nil {
		return unread, ctx.Err()
	}
	states := map[string]state{}
	for _, n := range nodes {
		states[n.Name] = w.trackers[n.Name].state
	}
	if slices.Contains(read, true) || !maps.Equal(schemasOf(states), w.compared) {
		w.judge(states)
	}
	if len(unread) == 0 && !settling {
		w.mu.Lock()
		w.confirmed = began
		w.mu.Unlock()
	}
	return unread, errors.Join(errs...)
}

func (w *Watcher) judge(states map[string]state) {
	fresh, sight, schemas := w.fresh, w.o.Baseline, schemasOf(states)
	if !maps.Equal(schemas, w.compared) {
		fresh.Differences, w.compared = sight.newDifferences(slices.Sorted(maps.Keys(schemas)), ddl.Differences(schemas)), schemas
	}
	listed := 0
	for _, s := range states {
		if s.unpublished != nil {
			listed++
		}
	}
	if listed > 0 {
		fresh.Unpublished = sight.newUnpublished(publishedNowhere(states), listed == len(w.trackers))
	}
	if !reflect.DeepEqual(sight, w.o.Baseline) {
		w.o.Baseline = sight
		w.o.Store(sight)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fresh, w.ages = fresh, w.ages.next(fresh, time.Now())
	for node, s := range schemas {
		if w.latest[node] != s {
			w.latest[node] = s
			beat.Signal(w.changed)
		}
	}
}

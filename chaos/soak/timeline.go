package soak

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/internal/session"
	"healer/chaos/scenario"
	"healer/internal/concurrent/beat"
)

// timeline makes the faults of a scenario at their times, and records them.
type timeline struct {
	world fault.World
	start time.Time
	hub   *hub
	log   func(format string, args ...any)
	// place names the nodes of a fault that is about to be made; it may be nil.
	place func(fault.Fault) fault.Fault
	// writes waits until the clients write, and returns why they do not. Only AwaitWrites needs it.
	writes func(context.Context) error
	// passing counts the faults in force that end at a fixed time.
	passing atomic.Int32

	mu      sync.Mutex
	active  map[*struck]struct{}
	records []*history.FaultRecord
	// together is the record of the combined effect of all faults in force, beyond that
	// of each.
	together *history.FaultRecord
	// outages has the faults that have awaited writes in vain.
	skipped, outages session.Log[string]
	troubles         session.Log[error]
}

// struck is a fault that is in force.
type struck struct {
	fault  fault.Struck
	made   *fault.Active
	record *history.FaultRecord
}

func newTimeline(w fault.World, start time.Time, h *hub, log func(string, ...any)) *timeline {
	return &timeline{world: w, start: start, hub: h, log: log, active: map[*struck]struct{}{}}
}

// together is the kind of the records that belong to no single fault.
const together = "together"

// injectLimit and healLimit limit one fault's injection and healing.
const (
	injectLimit = 30 * time.Second
	healLimit   = 90 * time.Second
)

// run makes every fault and returns when the last has ended. Faults that still wait for
// an event are given up after patience. Those without an end are healed by heal.
func (t *timeline) run(ctx context.Context, events []scenario.Event, patience time.Duration) {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	var timed, triggered sync.WaitGroup
	for _, e := range events {
		group := &triggered
		if e.After == "" {
			group = &timed
		}
		group.Go(func() { t.one(ctx, waiting, e) })
	}
	timed.Wait()
	timer := time.AfterFunc(patience, cancel)
	defer timer.Stop()
	triggered.Wait()
}

// one makes one fault. waiting limits the wait for its event.
func (t *timeline) one(ctx, waiting context.Context, e scenario.Event) {
	from, at := t.start, e.At
	if e.After != "" {
		seen, ok := t.hub.await(waiting, e.After)
		if !ok {
			t.skip(e.Fault, e.After+" did not come")
			return
		}
		e.Fault, ok = seen.resolve(e.Fault)
		if !ok {
			t.skip(e.Fault, "nobody had that role at "+e.After)
			return
		}
		from = time.Now()
	}
	if !beat.Sleep(ctx, time.Until(from.Add(at))) {
		return
	}
	if t.place != nil {
		e.Fault = t.place(e.Fault)
		if e.Node == e.Peer && e.Node != "" && e.Link != fault.SQL {
			t.skip(e.Fault, "its node has the role of its peer")
			return
		}
	}
	if e.Until == "" && !e.AwaitWrites {
		t.passing.Add(1)
		defer t.passing.Add(-1)
	}
	s := t.inject(ctx, e.Fault)
	if s == nil || e.For == 0 {
		return
	}
	lasting, cancel := context.WithTimeout(ctx, e.For)
	defer cancel()
	t.hub.await(lasting, e.Until) // no event has the empty name
	if e.AwaitWrites {
		t.awaitWrites(ctx, e.Fault)
	}
	if ctx.Err() == nil {
		t.end(ctx, s)
	}
}

// awaitWrites demands that the clients write in spite of a fault, once those that pass are over.
func (t *timeline) awaitWrites(ctx context.Context, f fault.Fault) {
	for t.passing.Load() > 0 {
		if !beat.Sleep(ctx, 50*time.Millisecond) {
			return
		}
	}
	if err := t.writes(ctx); err != nil {
		t.outages.Add(fmt.Sprintf("a majority ran during %s, but %v", f, err))
	}
}

// inject makes a fault, unless another one uses the same server or agent.
func (t *timeline) inject(ctx context.Context, f fault.Fault) *struck {
	s := &struck{fault: fault.Struck{Fault: f, On: f.Node}}
	if !t.claim(s) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, injectLimit)
	defer cancel()
	var err error
	s.made, err = fault.Inject(ctx, t.world, f)
	t.mu.Lock()
	s.fault.On, s.record.Made = s.made.Node, time.Since(t.start)
	s.record.Note, s.record.Planted, s.record.Rewritten = s.made.Proof, s.made.Planted, s.made.Rewritten
	t.harmLocked()
	t.mu.Unlock()
	switch {
	case errors.Is(err, fault.ErrMoot):
		t.skip(f, err.Error())
	case err != nil:
		t.troubles.Add(err)
	}
	if err != nil {
		t.end(context.WithoutCancel(ctx), s)
		return nil
	}
	t.log("%s  %s: %s", since(t.start), f, s.made.Proof)
	return s
}

// claim records the fault as in force before it is made.
func (t *timeline) claim(s *struck) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for other := range t.active {
		for _, r := range s.fault.Strikes() {
			if slices.Contains(other.fault.Strikes(), r) {
				t.skip(s.fault.Fault, other.fault.String()+" is in force")
				return false
			}
		}
	}
	s.record = &history.FaultRecord{Kind: string(s.fault.Kind), Target: s.fault.Target(), From: time.Since(t.start)}
	own := fault.HarmOf(t.world.Nodes(), []fault.Struck{s.fault})
	s.record.Lost, s.record.CostsMajority, s.record.Destroys, s.record.Rewinds = own.Lost, own.NoMajority, own.Destroys, own.Rewinds
	s.record.Spares, s.record.Skewed = own.Spares, own.Skewed
	t.active[s] = struct{}{}
	t.records = append(t.records, s.record)
	t.harmLocked()
	return true
}

// end heals a fault.
func (t *timeline) end(ctx context.Context, s *struck) {
	ctx, cancel := context.WithTimeout(ctx, healLimit)
	defer cancel()
	began := time.Since(t.start)
	if err := s.made.Heal(ctx); err != nil {
		t.troubles.Add(err)
		return
	}
	t.mu.Lock()
	s.record.Healing = began
	s.record.Until = time.Since(t.start)
	delete(t.active, s)
	t.harmLocked()
	t.mu.Unlock()
	t.log("%s  %s ends", since(t.start), s.fault.Fault)
}

// heal ends every fault that is in force, except those of nodes that are to stay lost. It
// returns all that could not be made or healed, once, and can be called again.
func (t *timeline) heal(ctx context.Context, but ...string) error {
	t.mu.Lock()
	left := slices.Collect(maps.Keys(t.active))
	t.mu.Unlock()
	var all sync.WaitGroup
	for _, s := range left {
		if !slices.Contains(but, s.fault.Node) {
			all.Go(func() { t.end(ctx, s) })
		}
	}
	all.Wait()
	defer func() { t.troubles = session.Log[error]{} }()
	return errors.Join(t.troubles.All()...)
}

// harmLocked records the combined effect of the faults in force.
func (t *timeline) harmLocked() {
	var faults []fault.Struck
	single := map[string]bool{}
	costs := false
	for s := range t.active {
		faults = append(faults, s.fault)
		costs = costs || s.record.CostsMajority
		for _, n := range s.record.Lost {
			single[n] = true
		}
	}
	h := fault.HarmOf(t.world.Nodes(), faults)
	h.Lost = slices.DeleteFunc(h.Lost, func(n string) bool { return single[n] })
	h.NoMajority = h.NoMajority && !costs
	if t.together != nil && (h.NoMajority != t.together.CostsMajority || !slices.Equal(h.Lost, t.together.Lost)) {
		t.together.Until, t.together = time.Since(t.start), nil
	}
	if t.together == nil && (h.NoMajority || len(h.Lost) > 0) {
		t.together = &history.FaultRecord{
			Kind: together, Target: "all", From: time.Since(t.start), Lost: h.Lost, CostsMajority: h.NoMajority,
			Note: "what the faults in force take away together",
		}
		t.records = append(t.records, t.together)
	}
}

func (t *timeline) skip(f fault.Fault, why string) { t.skipped.Add(f.String() + ": " + why) }

// faults returns the records, in the order of time.
func (t *timeline) faults() []history.FaultRecord {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make([]history.FaultRecord, 0, len(t.records))
	for _, r := range t.records {
		out = append(out, *r)
	}
	sort.SliceStable(out, func(i, j int) bool { return out[i].From < out[j].From })
	return out
}

// atOnce returns the most faults that were in force at one time. Reloads and switchovers do not count: they are over
// at once, although their records last.
func atOnce(all []history.FaultRecord) (most int) {
	made := slices.DeleteFunc(slices.Clone(all), func(f history.FaultRecord) bool {
		return f.Note == "" || slices.Contains([]fault.Kind{together, fault.ServerReload, fault.HAProxyReload, fault.Switchover}, fault.Kind(f.Kind))
	})
	for _, f := range made {
		count := 0
		for _, other := range made {
			if other.From <= f.From && (other.Until == 0 || f.From < other.Until) {
				count++
			}
		}
		most = max(most, count)
	}
	return most
}

func since(start time.Time) string {
	return fmt.Sprintf("%8s", time.Since(start).Round(time.Millisecond))
}

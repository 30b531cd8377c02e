package agent

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/detector"
	"healer/internal/agent/schedule"
	"healer/internal/health/flow"
	"healer/postgres"
	"healer/topology"
)

// observer reads the state of all nodes, and tracks what successive observations show.
type observer struct {
	*env
	detector *detector.Detector
	orders   *orders
	table    *schedule.Table
	reporter *reporter
	passes   *passes

	view   *view
	memory *memory
	lags   *lags
	facts  *facts
	flows  *flow.Monitor
	disk   walDisk
	// before is the observation of the reconcile loop's previous pass. Only learn uses it.
	before topology.Observation
}

// start starts the loops that react to new verdicts and observations. The scheduler determines how often the mesh is observed.
func (o *observer) start(ctx context.Context, ownChanged func()) {
	o.background.Go(func() { o.watchVerdicts(ctx, ownChanged) })
	o.background.Go(func() { o.watchFlows(ctx) })
	if o.cfg.WatchesDisk() && !o.witness {
		o.background.Go(func() { o.watchDisk(ctx) })
	}
	for _, node := range o.cfg.Names() {
		o.background.Go(func() { o.facts.watchCollations(ctx, o.view, node) })
		if o.cfg.Schema.Triggers {
			o.background.Go(func() { o.facts.watchRecording(ctx, o.view, node) })
		}
	}
}

// observe reads the current replication state of the mesh's nodes in full.
func (o *observer) observe(ctx context.Context) topology.Observation { return o.read(ctx, false) }

// glance reads the mesh cheaply, on the assumption that only LSNs have changed.
func (o *observer) glance(ctx context.Context) topology.Observation { return o.read(ctx, true) }

// read makes an observation. A hanging server would delay it for seconds, so if the detector declares a node failed in the
// meantime, read starts again without that node.
func (o *observer) read(ctx context.Context, glance bool) (obs topology.Observation) {
	began := time.Now()
	for again := true; again; again = again && ctx.Err() == nil {
		lost := failed(o.detector.Verdicts())
		obs, again = unlessLost(ctx, lost, o.detector.Watch, func(ctx context.Context) topology.Observation {
			if glance && len(lost) == 0 {
				return o.engine.Glance(ctx, o.engine.Nodes()...)
			}
			return o.engine.ObserveAll(ctx, lost...)
		})
	}
	if ctx.Err() == nil {
		now := time.Now()
		o.lags.record(obs, now)
		o.facts.record(obs, now)
		o.view.offer(obs, began)
		o.view.observed(obs, now)
	}
	if own, ok := obs.Node(o.node); ok {
		o.memory.ends.readOwn(o.node, own, time.Now())
	}
	return obs
}

// unlessLost calls read, and cancels it if the detector declares a node failed that is not in lost. It reports whether that
// happened.
func unlessLost(ctx context.Context, lost []string, watch func(context.Context) <-chan detector.Verdict, read func(context.Context) topology.Observation) (topology.Observation, bool) {
	limited, giveUp := context.WithCancelCause(ctx)
	var late atomic.Bool
	var watching sync.WaitGroup
	verdicts := watch(limited)
	watching.Go(func() {
		for v := range verdicts {
			if v.Life == detector.LifeFailed && !slices.Contains(lost, v.Node) {
				late.Store(true)
				giveUp(postgres.ErrUnwanted)
			}
		}
	})
	obs := read(limited)
	giveUp(nil)
	watching.Wait()
	return obs, late.Load()
}

// failed returns the nodes that the detector has declared failed.
func failed(verdicts []detector.Verdict) []string {
	var out []string
	for _, v := range verdicts {
		if v.Life == detector.LifeFailed {
			out = append(out, v.Node)
		}
	}
	return out
}

// fresh is called for a status request. Unless the last observation is recent, it requests a new one and waits briefly for it.
func (o *observer) fresh(ctx context.Context) {
	newer := o.view.newer()
	if o.view.steady.Load() {
		o.passes.soon() // a full observation, so that the next request sees what a glance omits
	}
	if at := o.view.observedAt(); at.IsZero() || time.Since(at) < 3*activePause/2 {
		return
	}
	o.passes.soon()
	limit := time.NewTimer(freshWait)
	defer limit.Stop()
	select {
	case <-newer:
	case <-limit.C:
	case <-ctx.Done():
	}
}

// watchFlows checks after each observation whether each link delivers changes. It has its own loop, so that diagnosing a
// stopped link never delays a recovery.
func (o *observer) watchFlows(ctx context.Context) {
	for {
		newer := o.view.newer()
		for _, c := range o.flows.Look(ctx, o.last(), o.orders.maintained()...) {
			o.reporter.reportFlow(c)
			o.passes.now()
		}
		if o.flows.Watchful() {
			o.passes.soon()
		}
		// Passes can follow each other immediately, and two samples that close together would show no progress on a working
		// link.
		if postgres.Pause(ctx, activePause/2) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-newer:
		}
	}
}

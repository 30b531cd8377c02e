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

// observer reads the mesh, and keeps what readings show over time.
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
	// before is the observation of the last pass; only learn uses it.
	before topology.Observation
}

// start starts the loops that follow verdicts and observations. The scheduler sets the pace of the latter.
func (o *observer) start(ctx context.Context, ownChanged func()) {
	o.background.Go(func() { o.watchVerdicts(ctx, ownChanged) })
	o.background.Go(func() { o.watchFlows(ctx) })
	if o.cfg.WatchesDisk() && !o.witness {
		o.background.Go(func() { o.watchDisk(ctx) })
	}
	for _, node := range o.cfg.Names() {
		o.background.Go(func() { o.facts.watchCollations(ctx, o.view, node) })
	}
}

// observe reads the mesh.
func (o *observer) observe(ctx context.Context) topology.Observation { return o.read(ctx, false) }

// glance reads a steady mesh.
func (o *observer) glance(ctx context.Context) topology.Observation { return o.read(ctx, true) }

// read makes an observation. A server that hangs would delay that for seconds, so if a node is judged
// failed meanwhile, it starts again without that node.
func (o *observer) read(ctx context.Context, glance bool) (obs topology.Observation) {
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
		o.view.observed(obs, now)
	}
	if own, ok := obs.Node(o.node); ok {
		o.memory.ends.readOwn(o.node, own, time.Now())
	}
	return obs
}

// unlessLost calls read, and cancels it if a node is judged failed that is not in lost. It reports
// whether one was.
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

// failed lists the nodes that are judged failed.
func failed(verdicts []detector.Verdict) []string {
	var out []string
	for _, v := range verdicts {
		if v.Life == detector.LifeFailed {
			out = append(out, v.Node)
		}
	}
	return out
}

// fresh has the mesh observed again for a status request, unless it just was, and waits for that a
// moment.
func (o *observer) fresh(ctx context.Context) {
	newer := o.view.newer()
	if o.view.steady.Load() {
		o.passes.soon() // who asks again gets what glances do not show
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

// watchFlows judges the links after each observation. It has a loop of its own, so that the search
// for a cause never delays a recovery.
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
		// Passes may follow each other at once, and pulses so close together would show no work.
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

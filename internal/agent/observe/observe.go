// Package observe reads the mesh, and hands the result on as a snapshot: a planner.World, which adds the detector's
// verdicts, the operators' orders and the agent's memory to an observation. It changes no server.
package observe

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/config"
	"healer/detector"
	"healer/internal/agent/facts"
	"healer/internal/agent/memory"
	"healer/internal/agent/orders"
	"healer/internal/agent/publish"
	"healer/internal/agent/schedule"
	"healer/internal/health/flow"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// ReadLimit is the timeout for reading one node.
const ReadLimit = 10 * time.Second

// Observer reads the state of all nodes, and tracks what successive observations show.
type Observer struct {
	Config   *config.Config
	Node     string
	Engine   *engine.Engine
	Detector *detector.Detector
	Orders   *orders.Orders
	Table    *schedule.Table
	Reporter *publish.Reporter
	Passes   *Passes
	View     *View
	Memory   *memory.Memory
	Lags     *Lags
	Facts    *facts.Facts
	Disk     *facts.WALDisk
	Flows    *flow.Monitor
	Log      *slog.Logger

	// before is the observation of the previous pass. Only Run uses it.
	before topology.Observation
	inPass atomic.Bool
}

// Run is the agent's main loop. Until ctx ends, it observes the mesh and calls pass, as often as the state of the mesh
// and Passes ask for. glanced tells pass that only LSNs have changed.
func (o *Observer) Run(ctx context.Context, pass func(ctx context.Context, w planner.World, glanced bool)) {
	p := pace{steadyPause: ActivePause}
	if o.Config.Verification.Mode == config.VerifyContinuously {
		p.steadyPause = comparedPause
	}
	for glance := false; ctx.Err() == nil; {
		began := time.Now()
		o.inPass.Store(true)
		w, glanced := o.look(ctx, glance)
		if ctx.Err() != nil {
			return
		}
		o.learn(w)
		w.Memory = o.Memory.Nodes(o.Config.Names())
		pass(ctx, w, glanced)
		o.inPass.Store(false)
		next := p.after(w)
		o.View.steady.Store(next.steady)
		glance = o.Passes.await(ctx, began, next)
	}
}

// look first tries the cheaper engine.Glance if glance is set. Plans for nodes need a full observation.
func (o *Observer) look(ctx context.Context, glance bool) (_ planner.World, glanced bool) {
	if glance {
		if w := o.World(o.read(ctx, true)); AtRest(w) {
			return w, true
		}
	}
	return o.Observe(ctx), false
}

// Overdue reports whether a long pass keeps Run from observing.
func (o *Observer) Overdue(w planner.World) bool {
	_, at := o.View.Latest()
	return o.inPass.Load() && w.Now.Sub(at) >= staleAfter
}

// Observe reads the current replication state of the mesh's nodes in full.
func (o *Observer) Observe(ctx context.Context) planner.World { return o.World(o.read(ctx, false)) }

// read makes an observation. A hanging server would delay it for seconds, so if the detector declares a node failed in
// the meantime, read starts again without that node.
func (o *Observer) read(ctx context.Context, glance bool) (obs topology.Observation) {
	began := time.Now()
	for again := true; again; again = again && ctx.Err() == nil {
		lost := failed(o.Detector.Verdicts())
		obs, again = unlessLost(ctx, lost, o.Detector.Watch, func(ctx context.Context) topology.Observation {
			if glance && len(lost) == 0 {
				return o.Engine.Glance(ctx, o.Engine.Nodes()...)
			}
			return o.Engine.ObserveAll(ctx, lost...)
		})
	}
	if ctx.Err() == nil {
		now := time.Now()
		o.Lags.Record(obs, now)
		o.Facts.Record(obs, now)
		o.View.offer(obs, began)
		o.View.Store(obs, now)
	}
	if own, ok := obs.Node(o.Node); ok {
		o.Memory.Ends.ReadOwn(o.Node, own, time.Now())
	}
	return obs
}

// unlessLost calls read, and cancels it if the detector declares a node failed that is not in lost. It reports whether
// that happened.
func unlessLost(ctx context.Context, lost []string, watch func(context.Context) <-chan detector.Verdict,
	read func(context.Context) topology.Observation,
) (topology.Observation, bool) {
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

// Refresh is called for a status request. Unless the last observation is recent, it requests a new one and waits
// briefly for it.
func (o *Observer) Refresh(ctx context.Context) {
	newer := o.View.Newer()
	if o.View.steady.Load() {
		o.Passes.Soon() // a full observation, so that the next request sees what a glance omits
	}
	if _, at := o.View.Latest(); at.IsZero() || time.Since(at) < staleAfter {
		return
	}
	o.Passes.Soon()
	select {
	case <-newer:
	case <-time.After(freshWait):
	case <-ctx.Done():
	}
}

// CheckFlows checks whether each link delivers changes.
func (o *Observer) CheckFlows(ctx context.Context, w planner.World) error {
	for _, c := range o.Flows.Look(ctx, w, w.Orders.Policy.Maintenance...) {
		o.Reporter.Flow(c)
		o.Passes.Now()
	}
	if o.Flows.Watchful() {
		o.Passes.Soon()
	}
	return nil
}

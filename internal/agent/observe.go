package agent

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"healer/detector"
	"healer/postgres"
	"healer/topology"
)

// observe reads the mesh. A server that hangs would delay that for seconds, so if a node is judged
// failed meanwhile, it starts again without that node.
func (a *Agent) observe(ctx context.Context) (obs topology.Observation) {
	for again := true; again; again = again && ctx.Err() == nil {
		lost := failed(a.detector.Verdicts())
		obs, again = unlessLost(ctx, lost, a.detector.Watch, func(ctx context.Context) topology.Observation {
			return a.engine.ObserveAll(ctx, lost...)
		})
	}
	if ctx.Err() == nil {
		now := time.Now()
		a.lags.record(obs, now)
		a.facts.record(obs, now)
		a.view.observed(obs, now)
	}
	if own, ok := obs.Node(a.node); ok {
		a.memory.ends.readOwn(a.node, own, time.Now())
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

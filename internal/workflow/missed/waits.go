package missed

import (
	"context"
	"errors"
	"slices"

	"healer/postgres/engine"
	"healer/topology"
)

// This file has Resume for the waits of a plan. They repeat a call that has not enabled the subscription.

// AtOnce is for a plan in which missing rows will not arrive by themselves.
func (s Supplier) AtOnce(ctx context.Context, node, subscription string) (enabled bool) {
	n := s.Engine.Observe(ctx, node)
	at := slices.IndexFunc(n.Subscriptions, func(sub topology.Subscription) bool { return sub.Name == subscription })
	if at < 0 {
		return false
	}
	res, err := s.Resume(ctx, node, n.Subscriptions[at])
	if err != nil {
		s.Log.Warn("cannot insert the rows that an apply worker misses", "node", node, "error", err)
	}
	return res.Enabled
}

// UnlessLate is for a plan in which a missing row is usually in another link's backlog. A copy would then get its
// amounts twice. So rows are supplied only if the worker stops at them again after the node has had those backlogs.
func (s Supplier) UnlessLate(ctx context.Context, node, subscription string) (enabled bool, _ error) {
	n := s.Engine.Observe(ctx, node)
	var others []engine.Pair
	var stopped topology.Subscription
	for _, sub := range n.Subscriptions {
		if sub.Name == subscription {
			stopped = sub
		} else if sub.Provider != "" {
			others = append(others, engine.Pair{From: sub.Provider, To: node})
		}
	}
	place := [3]string{node, subscription, stopped.Progress.String()}
	if _, again := s.Tried.Load(place); again && len(n.Fences) == 0 {
		return s.AtOnce(ctx, node, subscription), nil
	}
	limited, cancel := context.WithTimeout(ctx, stageLimit)
	defer cancel()
	err := s.Engine.Barrier(limited, others)
	if _, halted := errors.AsType[*engine.Halted](err); len(n.Fences) == 0 && (err == nil || halted) {
		s.Tried.Store(place, true)
	}
	return s.Engine.Resume(ctx, node, subscription)
}

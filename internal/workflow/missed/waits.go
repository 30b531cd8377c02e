package missed

import (
	"context"
	"slices"

	"healer/topology"
)

// This file has Resume for the waits of a plan. They repeat a call that has not enabled the subscription.

// AtOnce is for a plan in which missing rows will not arrive by themselves.
func (s Supplier) AtOnce(ctx context.Context, node, subscription string) (enabled bool) {
	return s.resumeBy(ctx, s.resumeWithRows, s.Engine.Observe(ctx, node), subscription)
}

// UnlessLate is for a plan in which a missing row is usually in another link's backlog, or in that of a fenced node.
func (s Supplier) UnlessLate(ctx context.Context, node, subscription string) (enabled bool, _ error) {
	n := s.Engine.Observe(ctx, node)
	if len(n.Fences) > 0 {
		return s.Engine.Resume(ctx, node, subscription)
	}
	return s.resumeBy(ctx, s.Resume, n, subscription), nil
}

func (s Supplier) resumeBy(ctx context.Context, resume func(context.Context, string, topology.Subscription) (Result, error),
	n topology.NodeState, subscription string,
) (enabled bool) {
	at := slices.IndexFunc(n.Subscriptions, func(sub topology.Subscription) bool { return sub.Name == subscription })
	if at < 0 {
		return false
	}
	res, err := resume(ctx, n.Name, n.Subscriptions[at])
	if err != nil {
		s.Log.Warn("cannot insert the rows that an apply worker misses", "node", n.Name, "error", err)
	}
	return res.Enabled
}

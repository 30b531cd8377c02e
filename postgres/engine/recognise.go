package engine

import (
	"context"
	"fmt"
	"slices"

	"healer/postgres"
	"healer/topology"
)

// committedSQL searches for a transaction with exactly the commit timestamp $1. Its absence only means something if the server
// still has older timestamps.
const committedSQL = `SELECT to_jsonb(CASE
		WHEN bool_or((extract(epoch FROM c.timestamp) * 1000000)::bigint = $1) THEN '` + string(topology.SharedFound) + `'
		WHEN bool_or((extract(epoch FROM c.timestamp) * 1000000)::bigint < $1) THEN '` + string(topology.SharedMissing) + `'
		ELSE '` + string(topology.SharedForgotten) + `' END::text)` + stampsSQL

// Recognise identifies a returned node for fences (the survivors' records of their disabled subscriptions to it) that lack the
// lost server's identity. For each such fence it notes whether the returned server has committed the last transaction that the
// survivor applied from the node. The node itself is read again afterwards, so that the results apply to its current state.
func (e *Engine) Recognise(ctx context.Context, obs topology.Observation, node string) (topology.Observation, error) {
	obs.Nodes = slices.Clone(obs.Nodes)
	back, _ := obs.Node(node)
	for i, n := range obs.Nodes {
		at := slices.IndexFunc(n.Fences, func(f topology.Fence) bool { return f.Origin == node && !f.Identity.Known() })
		sub, reads := n.From(node)
		if at < 0 || !reads || sub.Progress == 0 {
			continue
		}
		shared, err := e.shares(ctx, n, sub, back)
		if err != nil {
			return obs, err
		}
		obs.Nodes[i].Fences = slices.Clone(n.Fences)
		obs.Nodes[i].Fences[at].Shared = shared
	}
	if i := slices.IndexFunc(obs.Nodes, func(n topology.NodeState) bool { return n.Name == node }); i >= 0 {
		obs.Nodes[i] = e.Observe(ctx, node)
		e.correctEmptyNodes(obs)
	}
	return obs, ctx.Err()
}

// shares searches the returned server for the last transaction that survivor n has applied from it. The search is expensive and
// its result does not change, so it is cached.
func (e *Engine) shares(ctx context.Context, n topology.NodeState, sub topology.Subscription, back topology.NodeState) (topology.Shared, error) {
	key := fmt.Sprint(n.Name, sub.ID, sub.Origin, sub.Progress, back.Name, back.Identity)
	e.mu.Lock()
	found, known := e.shared[key]
	e.mu.Unlock()
	if known {
		return found, nil
	}
	survivor, err := e.server(n.Name)
	if err != nil {
		return "", err
	}
	returned, err := e.server(back.Name)
	if err != nil {
		return "", err
	}
	found, err = shared(ctx, survivor, sub, returned)
	if err != nil {
		return "", err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.shared[key] = found
	return found, nil
}

func shared(ctx context.Context, survivor *postgres.Server, sub topology.Subscription, back *postgres.Server) (topology.Shared, error) {
	last, err := lastCommit(ctx, survivor, sub, oldXIDs)
	if err != nil {
		return "", err
	}
	if last.IsZero() {
		return topology.SharedForgotten, nil
	}
	var found topology.Shared
	err = slow(ctx, back, &found, committedSQL, last.UnixMicro())
	return found, err
}

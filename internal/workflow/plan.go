package workflow

import (
	"context"

	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/topology"
)

// Inspector reads what the planner needs beyond an observation. *engine.Engine satisfies it.
type Inspector interface {
	Inspect(ctx context.Context, obs topology.Observation, origin string) (topology.Observation, error)
	Recognise(ctx context.Context, obs topology.Observation, node string) (topology.Observation, error)
	Empty(ctx context.Context, node string) (bool, error)
}

// Plan makes a plan, and first reads what the planner needs for it.
func Plan(ctx context.Context, e Inspector, t planner.Trigger, obs topology.Observation, pol planner.Policy) (planner.Plan, *planner.Refusal, error) {
	seen := planner.Seen{Observation: obs}
	for {
		p, refusal, read := planner.Consider(t, seen, pol)
		if read == "" {
			return p, refusal, nil
		}
		var err error
		seen, err = Read(ctx, e, seen, p.Node, read)
		if err != nil {
			return p, nil, err
		}
	}
}

// Read adds to seen the data that the planner has asked for about the node. It does not wait for a locked table, but sets a
// temporary refusal instead.
func Read(ctx context.Context, e Inspector, seen planner.Seen, node string, read planner.Reading) (planner.Seen, error) {
	if read == planner.ReadContents {
		empty, err := e.Empty(ctx, node)
		seen.Contents, seen.Empty = true, empty && err == nil // an unreadable database, as during a restore, does not count as empty
		return seen, nil
	}
	if read == planner.ReadIdentity {
		obs, err := e.Recognise(ctx, seen.Observation, node)
		return planner.Seen{Observation: obs, Identity: true}, err
	}
	obs, err := e.Inspect(ctx, seen.Observation, node)
	seen.Locked = wait.Locked(err)
	if seen.Locked != nil {
		return seen, nil //nolint:nilerr // it is a refusal
	}
	return planner.Seen{Observation: obs, Identity: seen.Identity, Tables: true}, err
}

// PlanRelay decides about relays, and first reads what the planner needs for that. If reading fails, the decision
// still covers the relays that have begun.
func PlanRelay(ctx context.Context, e Inspector, w planner.World, q planner.RelayRequest) (planner.Relaying, error) {
	q.Inspected = map[string]topology.Observation{}
	for {
		d := w.Relaying(q)
		if len(d.Inspect) == 0 {
			return d, nil
		}
		obs, err := e.Inspect(ctx, w.Observation, d.Inspect[0])
		if err != nil {
			return d, err
		}
		q.Inspected[d.Inspect[0]] = obs
	}
}

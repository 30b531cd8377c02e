package soak

import (
	"context"
	"errors"
	"time"

	"healer/chaos/fault"
)

// settleTrips is how many round trips a cluster may take to settle, beyond the time for one without
// latency. A run judges the outcome, and leaves the speed to the benchmarks.
const settleTrips = 2000

// distances returns the faults that put a round trip between any two nodes: on their replication, on
// the sessions of each agent with the other servers and, where the lab is able to, between the agents.
func distances(nodes []string, roundTrip time.Duration, able func(fault.Fault) error) (all []fault.Fault) {
	if roundTrip == 0 {
		return nil
	}
	slow := func(link fault.Layer, node, peer string) fault.Fault {
		return fault.Fault{Kind: fault.LinkSlow, Link: link, Node: node, Peer: peer, Delay: roundTrip / 2}
	}
	for i, n := range nodes {
		all = append(all, slow(fault.Replication, n, ""), slow(fault.SQL, n, ""))
		for _, peer := range nodes[i+1:] { // one link carries both directions
			if f := slow(fault.Agents, n, peer); able(f) == nil {
				all = append(all, f)
			}
		}
	}
	return all
}

// moveApart puts the scenario's round trip between the nodes. Unlike the faults of the schedule it lasts
// until the run is judged, so that the last recovery and the return have it too, and it is not
// recorded, so that it excuses nothing. undo ends it, and is to be called after an error as well.
func (r *run) moveApart(ctx context.Context) (undo func(context.Context) error, err error) {
	var made []*fault.Active
	undo = func(ctx context.Context) (err error) {
		for _, a := range made {
			err = errors.Join(err, a.Heal(ctx))
		}
		return err
	}
	for _, f := range distances(r.lab.Names(), r.s.RoundTrip, r.lab.Able) {
		a, err := fault.Inject(ctx, r.lab, f)
		made = append(made, a)
		if err != nil {
			return undo, err
		}
	}
	if len(made) > 0 {
		r.log("the nodes are a round trip of %s apart", r.s.RoundTrip)
	}
	return undo, nil
}

package linkheal

import (
	"context"
	"fmt"
	"time"

	"healer/internal/data/unique/unblock"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// exchangeLimit is how long an attempt waits for the links that it has not taken over. The links that it has taken over
	// are stopped meanwhile.
	exchangeLimit = 20 * time.Second
	// failuresToGiveUp is the number of apply worker failures after which the attempt stops waiting. A single failure may just
	// be a broken connection.
	failuresToGiveUp = 2
)

// awaitOthers waits until the links have caught up, or returns those that the attempt has to take over. It does not wait for a
// link that only another plan can fix, because that plan needs the lock which the attempt holds.
func (s *attempt) awaitOthers(ctx context.Context, pairs []engine.Pair) (blocked []Stopped, err error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeLimit)
	defer cancel()
	var hopeless error
	failed := map[Stopped]int64{}
	err = unblock.Meanwhile(ctx, func(ctx context.Context) error {
		return AwaitEnabled(ctx, s.engine.Barrier, pairs, func(*engine.Halted) bool { return false })
	}, func(ctx context.Context) {
		blocked = s.resolver.pick(ctx, pairs, func(obs topology.Observation, node string, sub topology.Subscription) bool {
			switch {
			case sub.TakenOver() && s.options.adopts(sub.Takeover.Cause):
				return true // no other attempt is running
			case sub.Takeover.Cause == topology.CauseSchema:
				hopeless = fmt.Errorf("replication from %s to %s cannot catch up, because %[2]s lacks a table or column that %[1]s publishes", sub.Provider, node)
			case sub.TakenOver() || !workerless(sub):
			case s.options.Migrated || s.resolver.atDuplicate(ctx, obs, node, sub):
				return true
			case s.resolver.KeepsFailing(ctx, Stopped{engine.Pair{From: sub.Provider, To: node}, sub.Name}, failed):
				hopeless = fmt.Errorf("replication from %s to %s has stopped with an error other than a duplicate key: see the server log of %[2]s", sub.Provider, node)
			}
			return false
		})
		if len(blocked) > 0 || hopeless != nil {
			cancel()
		}
	})
	if err != nil && hopeless != nil {
		err = hopeless
	}
	return blocked, err
}

// KeepsFailing reports whether the link's apply worker has failed failuresToGiveUp times since the count in first. It records
// the current count there if first has none.
func (r *Resolver) KeepsFailing(ctx context.Context, l Stopped, first map[Stopped]int64) bool {
	server, err := r.nodes.Server(l.To)
	if err != nil {
		return false
	}
	counts, _ := server.ApplyFailures(ctx) // the next call asks again
	n, counted := counts[l.Subscription]
	if _, known := first[l]; counted && !known {
		first[l] = n
	}
	return n-first[l] >= failuresToGiveUp
}

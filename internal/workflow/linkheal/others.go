package linkheal

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/data/unique/duplicate"
	"healer/internal/data/unique/unblock"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// exchangeLimit is how long an attempt waits for the links that it has not taken over.
	exchangeLimit = 20 * time.Second
	// failuresToGiveUp is the number of apply worker failures after which the attempt stops waiting. A single failure may just
	// be a broken connection.
	failuresToGiveUp = 2
	// progressPoll is how often a change that has overtaken another checks whether that has arrived.
	progressPoll = 10 * time.Millisecond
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

// otherLink implements duplicate.OtherLink.
type otherLink struct {
	resolver *Resolver
	node     string
	sub      topology.Subscription
}

// otherLinks returns the links that can be expected to bring a node the changes of other providers.
func (r *Resolver) otherLinks(n topology.NodeState, provider string, o Options) (out []duplicate.OtherLink) {
	for _, sub := range n.Subscriptions {
		live := sub.Provider != provider && slices.Contains(o.Nodes, sub.Provider)
		adopted := sub.TakenOver() && o.adopts(sub.Takeover.Cause)
		moves := sub.Enabled || sub.Halted || adopted
		if live && moves {
			out = append(out, otherLink{r, n.Name, sub})
		}
	}
	return out
}

// Overtakes reports whether a subscription has stopped at a row that an earlier change, which is still on its way from
// one of the live nodes, may remove.
func (r *Resolver) Overtakes(ctx context.Context, node, subscription string, live []string) bool {
	now, err := r.nodes.Now(ctx)
	if err != nil {
		return false
	}
	n, _ := now.Observed(node)
	at := slices.IndexFunc(n.Subscriptions, func(sub topology.Subscription) bool { return sub.Name == subscription })
	if at < 0 {
		return false
	}
	sub := n.Subscriptions[at]
	others := r.otherLinks(n, sub.Provider, Options{Nodes: live})
	if len(others) == 0 || !slices.Contains(live, sub.Provider) {
		return false
	}
	d, _ := r.duplicate(ctx, now.Observation(), node, sub)
	return d != nil && duplicate.Overtakes(ctx, *d, others)
}

func (l otherLink) Next(ctx context.Context) (*wal.Stream, error) {
	from, err := l.resolver.engine.Progress(ctx, l.node, l.sub.Origin, false)
	if err != nil {
		return nil, err
	}
	return l.resolver.Next(ctx, l.node, l.sub, from)
}

func (l otherLink) Await(ctx context.Context, commit topology.LSN) (topology.LSN, error) {
	for {
		progress, err := l.resolver.engine.Progress(ctx, l.node, l.sub.Origin, false)
		if err != nil || progress > commit {
			return progress, err
		}
		if err := postgres.Pause(ctx, progressPoll); err != nil {
			return 0, err
		}
	}
}

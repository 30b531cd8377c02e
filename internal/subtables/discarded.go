package subtables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/postgres/engine"
	"healer/topology"
)

// Discarded lists the transactions that a subscription has counted as applied without applying them, and whose rows have not been
// verified as equal since. Only Spock discards transactions.
type Discarded struct {
	engine.Pair
	Subscription topology.Subscription
	// Commits holds the transactions' commit timestamps, in microseconds since 1970. There is at least one.
	Commits []int64
}

// DiscardLog reads and updates each node's record of discarded transactions. *engine.Engine satisfies it.
type DiscardLog interface {
	Discards(ctx context.Context, node string, sub topology.Subscription, since time.Time) ([]int64, error)
	ResolveDiscards(ctx context.Context, node string, sub topology.Subscription, commits []int64) error
}

// Since holds, for each link, the commit timestamp from which ReadDiscarded reports transactions. The zero value selects all.
type Since struct {
	Earliest time.Time
	passed   map[engine.Pair]time.Time
}

// Pass excludes the given transactions from future reads. It also excludes all earlier ones of the same links, which is safe
// because a link applies transactions in commit order.
func (s *Since) Pass(all []Discarded) {
	if s.passed == nil {
		s.passed = map[engine.Pair]time.Time{}
	}
	for _, d := range all {
		s.passed[d.Pair] = d.last()
	}
}

// ReadDiscarded returns the transactions that the links between the nodes have discarded. If some links cannot be read, it
// returns the results of the other links together with the error.
func ReadDiscarded(ctx context.Context, log DiscardLog, nodes []topology.NodeState, since Since) ([]Discarded, error) {
	var all []Discarded
	for _, to := range nodes {
		for _, from := range nodes {
			if sub, reads := to.From(from.Name); reads && to.Engine != "" && to.Reachable && !to.InRecovery {
				all = append(all, Discarded{Pair: engine.Pair{From: from.Name, To: to.Name}, Subscription: sub})
			}
		}
	}
	errs := parallel.Errors(all, func(i int, d Discarded) (err error) {
		from := since.Earliest
		if at, passed := since.passed[d.Pair]; passed {
			from = at.Add(time.Microsecond)
		}
		all[i].Commits, err = log.Discards(ctx, d.To, d.Subscription, from)
		return err
	})
	return slices.DeleteFunc(all, func(d Discarded) bool { return len(d.Commits) == 0 }), errors.Join(errs...)
}

// Resolve records on the subscribers that the rows of these transactions have been verified as equal.
func Resolve(ctx context.Context, log DiscardLog, all []Discarded) error {
	return parallel.Each(all, func(_ int, d Discarded) error { return log.ResolveDiscards(ctx, d.To, d.Subscription, d.Commits) })
}

// last is the commit timestamp of the newest transaction.
func (d Discarded) last() time.Time { return time.UnixMicro(slices.Max(d.Commits)).UTC() }

// Finding describes the discarded transactions as a problem to report for the subscriber.
func (d Discarded) Finding() topology.Finding {
	what := "a transaction of " + d.From + ","
	if len(d.Commits) > 1 {
		what = fmt.Sprintf("%d transactions of %s, the last", len(d.Commits), d.From)
	}
	return codes.New("transactions_discarded").
		Remedyf("see the errors in spock.exception_log on %s. "+
			"This finding clears once a comparison finds the rows equal: healer verify --repair --dry-run", d.To).
		Findingf("Spock has discarded %s committed at %s: rows may be missing or outdated",
			what, d.last().Format(time.RFC3339))
}

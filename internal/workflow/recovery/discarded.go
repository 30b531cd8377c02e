package recovery

import (
	"cmp"
	"context"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/internal/subtables"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

const (
	// clockSlack allows for a survivor's clock that is behind the lost node's.
	clockSlack = time.Minute
	// discardRounds is how often one attempt looks for transactions that were discarded meanwhile.
	discardRounds = 5
)

// repairDiscarded compares and repairs the rows of transactions that one survivor committed and another has discarded since the
// gap began. Spock discards a whole transaction if it changes a row that the gap wrote, and then the transactions that depend on
// it. It returns the number of such transactions, and of repaired rows.
func (r *Run) repairDiscarded(ctx context.Context, p planner.Plan, touched []*keyset.Touched) (transactions int, repaired int64, _ error) {
	began, known := keyset.GapBegan(p.Node, touched)
	if !known {
		return 0, 0, nil
	}
	apart := r.FencedOff(p.Survivors)
	nodes := slices.DeleteFunc(slices.Clone(p.Survivors), func(n string) bool { return slices.Contains(apart, n) })
	if len(nodes) < 2 {
		return 0, 0, nil
	}
	since := subtables.Since{Earliest: began.Add(-clockSlack)}
	for range discardRounds {
		found, err := subtables.ReadDiscarded(ctx, r.engine, r.Group(nodes...).Nodes, since)
		if err != nil || len(found) == 0 {
			return transactions, repaired, err
		}
		n, err := r.compareDiscarded(ctx, p, nodes, found)
		repaired += n
		if err != nil {
			return transactions, repaired, err
		}
		for _, link := range found {
			transactions += len(link.Commits)
		}
		since.Pass(found)
	}
	if r.unrepaired != nil { // a row that stays missing makes Spock discard each further UPDATE
		return transactions, repaired, nil //nolint:nilerr // the result of the step reports it
	}
	return transactions, repaired, codes.New("rows_differ").Transient().
		Remedy("on all nodes: ALTER SYSTEM SET spock.exception_behaviour = 'sub_disable'; SELECT pg_reload_conf()").
		Errorf("the recovery cannot finish, because Spock keeps discarding transactions that the surviving nodes "+
			"replicate to each other (%d so far): change its exception behaviour", transactions)
}

// compareDiscarded compares and repairs the rows of the discarded transactions. If a table is left, the transactions
// stay unresolved, so that they are still reported.
func (r *Run) compareDiscarded(ctx context.Context, p planner.Plan, nodes []string, found []subtables.Discarded) (repaired int64, _ error) {
	g, err := r.Comparable(nodes)
	if err != nil {
		return 0, err
	}
	res, err := step.Discards{Group: g, Repair: r.Repair, Options: rowsync.Options{
		Cluster: p.Cluster, Repair: true, Repairing: step.MarkUnsent(r.engine, p), Barrier: r.waiter.Barrier(wait.Options{Nodes: nodes}, g.Links),
	}}.Compare(ctx, found)
	report := res.Report
	err = cmp.Or(err, step.StillCopying(res))
	switch bad, class := step.Differing(report); {
	case err != nil:
		err = postgres.Wrap("", err)
	case bad != "" && class == topology.Permanent:
		err = r.postponeDiscarded(ctx, p, g, res)
	case bad != "":
		err = codes.New("rows_differ").Class(class).Errorf("cannot compare the rows changed by the transactions that "+
			"Spock discarded on the surviving nodes: %s", bad)
	case len(res.Skipped) == 0:
		err = subtables.Resolve(ctx, r.engine, found)
	}
	return report.Repaired, err
}

func (r *Run) postponeDiscarded(ctx context.Context, p planner.Plan, g *mesh.Group, res rowsync.Outcome) error {
	tables, err := g.Tables(ctx)
	if err != nil {
		return err
	}
	names := make([]topology.TableName, len(tables))
	for i, t := range tables {
		names[i] = t.Name
	}
	return r.postponeDiffering(ctx, p, names, res)
}

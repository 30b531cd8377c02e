package recovery

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/internal/data/evidence"
	"healer/internal/data/keyset"
	"healer/internal/data/rowsync"
	"healer/internal/mesh"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// commit names a transaction by its author and its commit timestamp, in microseconds since 1970.
type commit struct {
	author string
	at     int64
}

const (
	// clockSlack allows for a survivor's clock that is behind the lost node's.
	clockSlack = time.Minute
	// discardRounds is how often one attempt looks for transactions that were discarded meanwhile.
	discardRounds = 5
)

// repairDiscarded compares and repairs the rows of survivors' transactions that others have discarded since the gap began.
// Spock does so with all of a transaction that changes one row of the gap, and then with those that build on it. It
// returns how many transactions these were, and how many rows it has repaired.
func (r *Run) repairDiscarded(ctx context.Context, p planner.Plan, touched []*keyset.Touched) (transactions int, repaired int64, _ error) {
	since, known := keyset.GapBegan(p.Node, touched)
	if !known {
		return 0, 0, nil
	}
	apart := r.FencedOff(p.Survivors)
	nodes := slices.DeleteFunc(slices.Clone(p.Survivors), func(n string) bool { return slices.Contains(apart, n) })
	done := map[commit]bool{}
	for range discardRounds {
		found, err := r.discarded(ctx, nodes, since.Add(-clockSlack))
		if maps.DeleteFunc(found, func(c commit, _ bool) bool { return done[c] }); err != nil || len(found) == 0 {
			return len(done), repaired, err
		}
		n, err := r.compareDiscarded(ctx, p, nodes, found)
		if repaired += n; err != nil {
			return len(done), repaired, err
		}
		maps.Copy(done, found)
	}
	return len(done), repaired, &topology.Fault{
		Class: topology.Transient, Code: "rows_differ", Hint: "on all nodes: ALTER SYSTEM SET spock.exception_behaviour = 'sub_disable'; SELECT pg_reload_conf()",
		Err: fmt.Errorf("the survivors have discarded %d transactions of each other, and go on doing so", len(done)),
	}
}

func (r *Run) discarded(ctx context.Context, nodes []string, since time.Time) (map[commit]bool, error) {
	found := map[commit]bool{}
	for _, pair := range step.Mutual(nodes) {
		n, err := r.Observed(pair.To)
		if err != nil {
			return nil, err
		}
		sub, reads := n.From(pair.From)
		if !reads || n.Engine == "" {
			continue
		}
		times, err := r.engine.Discards(ctx, pair.To, sub, since)
		if err != nil {
			return nil, err
		}
		for _, at := range times {
			found[commit{pair.From, at}] = true
		}
	}
	return found, nil
}

func (r *Run) compareDiscarded(ctx context.Context, p planner.Plan, nodes []string, commits map[commit]bool) (repaired int64, _ error) {
	g, err := r.Comparable(nodes)
	if err != nil {
		return 0, err
	}
	tables, err := g.Tables(ctx)
	if err != nil {
		return 0, err
	}
	scope := rowsync.Tables(r.writtenBy(ctx, commits, g, rowsync.Specs(tables))...)
	res, err := rowsync.Run(ctx, g, scope, rowsync.Mode{Permit: r.Repair, Options: rowsync.Options{
		Cluster: p.Cluster, Repair: true, Purposeful: true, Strict: r.Repair.Automatic(), Repairing: step.MarkUnsent(r.engine, p),
		Barrier: r.waiter.Barrier(wait.Options{Nodes: nodes}, g.Links),
	}})
	report := res.Report
	err = cmp.Or(err, step.StillCopying(res))
	switch bad, class := step.Differing(report); {
	case err != nil:
		err = postgres.Wrap("", err)
	case report.Undecided > 0:
		err = report.UndecidedRows("")
	case bad != "":
		err = &topology.Fault{
			Class: class, Code: "rows_differ", Hint: "spock.exception_log has the changes; it goes on once the rows are equal on the survivors: healer verify --repair --dry-run",
			Err: fmt.Errorf("the rows of transactions that survivors have discarded could not all be made equal: %s", bad),
		}
	}
	return report.Repaired, err
}

// writtenBy returns the rows of these transactions, or all tables unless their authors' logs name the rows of each. How
// much of one the exception log has depends on settings and release.
func (r *Run) writtenBy(ctx context.Context, commits map[commit]bool, g *mesh.Group, replicated []rowsync.Spec) (specs []rowsync.Spec) {
	authors, unseen := map[string]bool{}, maps.Clone(commits)
	for c := range commits {
		authors[c.author] = true
	}
	for _, state := range g.Nodes {
		n := r.Repair.Node(state, nil)
		if !authors[n.Name] || n.History == nil {
			continue
		}
		tail, err := n.History.Tail(ctx, n.Name, n.Authors, false, func(author string, at time.Time) bool {
			c := commit{author, at.UnixMicro()}
			if author == n.Name {
				delete(unseen, c)
			}
			return commits[c]
		})
		if err != nil {
			return replicated
		}
		for _, s := range replicated {
			if t := tail.Tables[s.Name]; t != nil {
				if t.Changes = slices.DeleteFunc(t.Changes, func(c evidence.TailChange) bool { return c.Unsent }); t.Unnamed || len(t.Changes) > 0 {
					specs = step.AddRows(specs, s, step.RowsOfTail(s.Name, t))
				}
			}
		}
	}
	if len(unseen) > 0 {
		return replicated
	}
	return specs
}

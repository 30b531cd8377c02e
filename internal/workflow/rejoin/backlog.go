package rejoin

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/topology"
)

// backlog is the part of a node's WAL that another node (late) applied late.
type backlog struct {
	of   topology.NodeState
	late string
	from topology.LSN
}

// backlogs returns the backlogs that are recorded on the servers, in marks, for any of the nodes.
func backlogs(nodes []string, obs topology.Observation) (out []backlog) {
	for _, n := range obs.Nodes {
		for _, o := range n.Owed {
			if from, ok := o.Backlog(); ok && slices.Contains(nodes, o.Node) {
				out = append(out, backlog{n, o.Node, from})
			}
		}
	}
	return out
}

// withBacklogs waits until the backlogs are applied, and adds to specs the rows that they may have left different. If those
// rows cannot be read from the WAL, it returns all tables.
func (r *Run) withBacklogs(ctx context.Context, specs, replicated []rowsync.Spec, marked []backlog, applied bykey.Barrier) (_ []rowsync.Spec, all bool, _ error) {
	if err := awaitBacklogs(ctx, applied); err != nil {
		return nil, false, err
	}
	var mu sync.Mutex
	g, reading := errgroup.WithContext(ctx)
	for _, b := range marked {
		g.Go(func() error {
			n := r.Repair.Node(b.of, nil)
			tables, err := n.History.Overlap(reading, n.Name, n.Authors, b.from, b.late)
			mu.Lock()
			defer mu.Unlock()
			for _, s := range replicated {
				if t := tables[s.Name]; t != nil {
					specs = step.AddRows(specs, s, step.RowsOfTail(s.Name, t))
				}
			}
			return err
		})
	}
	err := g.Wait()
	if err == nil || ctx.Err() != nil {
		return specs, false, ctx.Err()
	}
	r.Log.Warn("comparing all tables, because the WAL does not show which rows were written while a node was away", "error", err)
	return replicated, true, nil
}

// backlogLimit is how long one run of the plan waits for backlogs. A link may be stopped for a long time, and other plans must be
// able to run.
const backlogLimit = time.Minute

func awaitBacklogs(ctx context.Context, applied bykey.Barrier) error {
	return mesh.Within(backlogLimit, applied, func(err error) error {
		return codes.New(string(planner.ComparisonWaits)).Conflict().
			Errorf("rows cannot be compared until replication has caught up: %v", err)
	})(ctx)
}

// onlyDelayed reports whether all marks for the nodes are for lagging links, rather than for nodes that were down.
func onlyDelayed(nodes []string, obs topology.Observation) bool {
	return !slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.Owed, func(o topology.Owed) bool { return slices.Contains(nodes, o.Node) && !o.Delayed() })
	})
}

// delayLimit is how long the comparison after a delay waits for a link that falls behind again.
const delayLimit = 15 * time.Second

// waitOnlyBarrier returns a function that waits for replication without unblocking apply workers. No node was lost here, so
// unblocking them is up to links.heal.
func waitOnlyBarrier(g *mesh.Group) bykey.Barrier {
	return func(ctx context.Context) error {
		limited, cancel := context.WithTimeout(ctx, delayLimit)
		defer cancel()
		if err := g.Barrier(limited); err != nil && ctx.Err() == nil {
			return codes.New(string(planner.ComparisonWaits)).Conflict().
				Errorf("rows cannot be compared until replication has caught up: %v", err)
		}
		return ctx.Err()
	}
}

// comparisonDone reports whether a comparison has achieved all that it can. Tables that marks name explicitly must be equal.
// Tables that were added only because of a backlog may have rows that change too often to compare, since those writes replace
// whatever the backlog left. They may also differ if they have no key, since such tables cannot be repaired.
func comparisonDone(report rowsync.Report, named []rowsync.Spec) bool {
	return !slices.ContainsFunc(report.Tables, func(t rowsync.Table) bool { return !tableDone(t, named) })
}

func tableDone(t rowsync.Table, named []rowsync.Spec) bool {
	differs := t.Differing > t.Repaired || t.Unexplored > 0
	if t.Problem != "" || differs && t.Method != rowsync.Multiset {
		return false
	}
	equal := !differs && t.Unsettled == 0
	return equal || !slices.ContainsFunc(named, func(s rowsync.Spec) bool { return s.Name.String() == t.Table })
}

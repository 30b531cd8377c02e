package status

import (
	"context"
	"slices"
	"time"

	"healer/config"
	"healer/internal/agent/observe"
	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/agreed"
	"healer/internal/workflow/schemachange"
	"healer/postgres/mark"
	"healer/topology"
)

// lateRowsWait is how long a status request waits for the nodes' marks. With Observer.Refresh it stays below the second
// that a readiness probe usually gets, even if a server hangs.
const lateRowsWait = 500 * time.Millisecond

// lateRows returns a finding for each node that has applied a migration whose late rows have yet to be checked. The
// servers are asked, because the last observation may be older than the migration, and a deployment script asks right
// after it.
func (src *Source) lateRows(ctx context.Context, obs topology.Observation) map[string][]topology.Finding {
	if src.Config.Writers == config.WritersPrimary || !src.Config.Schema.Triggers {
		return nil
	}
	// Requests share one reading, so that a flood of them cannot take the connections that a recovery needs.
	read := src.marks.DoChan("", func() (any, error) { return src.readLateRows(context.WithoutCancel(ctx), obs), nil })
	select {
	case result := <-read:
		found, _ := result.Val.(map[string][]topology.Finding)
		return found
	case <-time.After(lateRowsWait):
	case <-ctx.Done():
	}
	return nil
}

func (src *Source) readLateRows(ctx context.Context, obs topology.Observation) map[string][]topology.Finding {
	ctx, cancel := context.WithTimeout(ctx, observe.ReadLimit)
	defer cancel()
	nodes := slices.DeleteFunc(slices.Clone(obs.Nodes), func(n topology.NodeState) bool { return !n.Reachable })
	marks := make([][]mark.Schema, len(nodes))
	// The next observation reports a node that does not answer.
	_ = parallel.Errors(nodes, func(i int, n topology.NodeState) (err error) {
		marks[i], err = agreed.Marks(ctx, src.Servers[n.Name])
		return err
	})
	origins := map[string]topology.NodeState{}
	origin := func(name string) topology.NodeState {
		if n, _ := obs.Node(name); n.Reachable && origins[name].Name == "" {
			origins[name] = src.Engine.Observe(ctx, name)
		}
		return origins[name]
	}
	unchecked := func(m mark.Schema) bool {
		peer, _ := obs.Node(m.Peer)
		return peer.Reachable && schemachange.MayHaveLateRows(m, origin)
	}
	found := map[string][]topology.Finding{}
	for i, n := range nodes {
		if slices.ContainsFunc(marks[i], unchecked) {
			found[n.Name] = []topology.Finding{codes.New("late_rows").
				Findingf("rows that were written during a migration may differ until agents have checked them")}
		}
	}
	return found
}

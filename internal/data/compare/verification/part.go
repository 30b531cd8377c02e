package verification

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/mesh"
	"healer/postgres/engine"
	"healer/topology"
)

// While a link is stuck or a node is lost, rows differ that would otherwise be equal. But nodes that have received the same
// changes from every other node can still be compared among themselves, so their conflicts need not wait. All rows are
// compared again afterwards.

// part is a subset of the nodes that have received the same changes, or are about to.
type part struct {
	nodes []string
	// lacks holds, for each node whose changes do not currently reach them, the LSN up to which they have its changes.
	lacks map[string]topology.LSN
}

// partOf returns the largest set of nodes that have received the same changes. ok is false if that has fewer than two nodes, or
// all of them.
func (m Mesh) partOf(obs topology.Observation) (best part, ok bool) {
	var parts []part
	for _, n := range obs.Nodes {
		lacks, known := m.lacks(obs, n)
		if !known {
			continue
		}
		i := slices.IndexFunc(parts, func(p part) bool { return maps.Equal(p.lacks, lacks) })
		if i < 0 {
			i, parts = len(parts), append(parts, part{lacks: lacks})
		}
		parts[i].nodes = append(parts[i].nodes, n.Name)
		if len(parts[i].nodes) > len(best.nodes) {
			best = parts[i]
		}
	}
	return best, len(best.nodes) >= 2 && len(best.nodes) < len(obs.Nodes)
}

// lacks returns part.lacks for a node; false if it cannot be in any part.
func (m Mesh) lacks(obs topology.Observation, n topology.NodeState) (map[string]topology.LSN, bool) {
	lacks := map[string]topology.LSN{}
	for _, from := range obs.Names() {
		switch sub, reads := n.From(from); {
		case from == n.Name:
		case !reads:
			return nil, false
		case !sub.Enabled || !m.Sound(from) || !m.Flows(from, n.Name):
			lacks[from] = sub.Progress
		}
	}
	return lacks, n.Reachable && m.Sound(n.Name)
}

// barrier waits until the part's nodes have applied all changes that still reach them, including those from nodes outside the
// part.
func (p part) barrier(m Mesh, obs topology.Observation) mesh.Barrier {
	var links []engine.Pair
	for _, from := range obs.Names() {
		for _, to := range p.nodes {
			if _, stuck := p.lacks[from]; !stuck && from != to {
				links = append(links, engine.Pair{From: from, To: to})
			}
		}
	}
	return mesh.Within(longWait, m.group(obs).WithLinks(links).Barrier, func(err error) error { return err })
}

// unchanged fails if one of the nodes may have received changes that another lacks.
func (p part) unchanged(ctx context.Context, m Mesh) error {
	obs, _ := m.Fresh(ctx)
	if now, _ := m.partOf(obs); !slices.Equal(now.nodes, p.nodes) || !maps.Equal(now.lacks, p.lacks) {
		return errors.New("the comparison of a table was abandoned, because a node or subscription changed its state meanwhile; the agent repeats it later")
	}
	return nil
}

// await calls barrier, which waits for replication to catch up. If that takes longer than a round of comparison, it meanwhile
// repairs what it can among a subset of the nodes.
func (v *Verifier) await(ctx context.Context, barrier mesh.Barrier) error {
	passed := make(chan error, 1)
	go func() { passed <- barrier(ctx) }()
	for {
		select {
		case err := <-passed:
			return err
		case <-time.After(v.o.Interval):
			if _, err := v.readOn(ctx); err == nil {
				v.repairPart(ctx)
			}
		}
	}
}

// repairPart repairs the rows that several nodes write, while a link is stuck or a node is lost. It compares only the largest set
// of nodes that have received the same changes, and does not update the list of differing rows (Options.Ledger).
func (v *Verifier) repairPart(ctx context.Context) {
	m := v.o.Mesh
	if !v.o.Repair || m.Flows == nil || v.contests.waiting() == 0 {
		return
	}
	obs, _ := m.Last()
	p, ok := m.partOf(obs)
	if !ok {
		return
	}
	for _, rows := range v.contests.takeForPart(v.room()) {
		err := v.repairOn(ctx, obs, p, rows.RowSet)
		if err == nil {
			continue
		}
		for i, key := range rows.Keys {
			v.contests.again(rows.RowSet, key, rows.Wrote[i], 0)
		}
		if !permit.Withheld(err) && ctx.Err() == nil {
			v.o.Log.Info("cannot compare rows even among the nodes that have received the same transactions", "table", rows.Table, "nodes", p.nodes, "error", err)
		}
	}
}

func (v *Verifier) repairOn(ctx context.Context, obs topology.Observation, p part, set bykey.RowSet) error {
	m := v.o.Mesh
	spec, known := v.replicated.specs[set.Table]
	spec.Nodes = slices.DeleteFunc(slices.Clone(spec.Nodes), func(node string) bool { return !slices.Contains(p.nodes, node) })
	if spec.Problem != "" || leftOut(spec, known) != "" || len(spec.Nodes) < 2 {
		return nil
	}
	on, err := m.store(p.nodes...).join(ctx, m.group(obs, p.nodes...), func(ctx context.Context) error { return p.unchanged(ctx, m) })
	if err != nil {
		return err
	}
	defer on.close()
	set.Columns = spec.Columns
	found, err := on.compare(ctx, specs{set.Table: spec}, []bykey.RowSet{set}, p.barrier(m, obs), true)
	repaired := 0
	for _, d := range found[0] {
		if d.State == bykey.RowUnsettled {
			v.contests.again(set, d.Key, bykey.Wrote{}, 0)
		} else if d.State == bykey.RowRepaired {
			repaired++
		}
	}
	if repaired > 0 {
		v.o.Log.Warn("rows were made equal on the nodes that have received the same transactions", "table", set.Table, "nodes", p.nodes, "rows", repaired)
	}
	return err
}

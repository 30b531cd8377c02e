package mesh

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/topology"
)

// NewFence returns a fault if commits wait for confirmation, and one of the group's nodes has been fenced off from another since the
// group was observed. A wait for replication ends at a fence. So what the fenced node has written without a confirmation would
// look like a change that the others have missed, and a repair would put it over acknowledged rows.
func (g *Group) NewFence(ctx context.Context) error {
	if !slices.ContainsFunc(g.Nodes, func(n topology.NodeState) bool { return n.StandbyNames != "" }) {
		return nil
	}
	names := g.Names()
	others := slices.DeleteFunc(g.Seen.Names(), func(name string) bool { return slices.Contains(names, name) })
	now := g.mesh.engine.ObserveAll(ctx, others...)
	for _, before := range g.Nodes {
		n, _ := now.Node(before.Name)
		if before.Reachable && !n.Reachable {
			return codes.New("node_unreachable").Conflict().
				Errorf("node %s has become unreachable, so its rows are not repaired now", before.Name)
		}
		for _, f := range n.Fences {
			if _, known := before.FenceOf(f.Origin); !known && slices.Contains(names, f.Origin) && !now.Rebuilding(f.Origin) {
				return codes.New("node_fenced").Conflict().Errorf("the subscription of %s to %s was disabled (fenced) "+
					"while their rows were being compared, because agents have declared %[2]s failed; "+
					"compare again when it has rejoined", n.Name, f.Origin)
			}
		}
	}
	return nil
}

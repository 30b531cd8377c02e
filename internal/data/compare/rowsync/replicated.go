package rowsync

import (
	"context"
	"slices"
	"sync"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/topology"
)

// replicatedIn answers from the group's list of tables, which is read only if a row keeps changing.
func replicatedIn(ctx context.Context, g *mesh.Group) bykey.Replicated {
	list := sync.OnceValues(func() ([]mesh.Table, error) {
		return g.Enabled().Tables(ctx)
	})
	return func(table topology.TableName, nodes []string) (bool, error) {
		all, err := list()
		at := slices.IndexFunc(all, func(t mesh.Table) bool { return t.Name == table })
		if at < 0 {
			return false, err
		}
		t := all[at]
		t.Nodes = nodes
		return len(t.Missing()) == 0 && len(t.Filters) == 0 && !mesh.OmitsRows(t.Omits), nil
	}
}

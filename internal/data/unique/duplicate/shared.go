package duplicate

import (
	"context"
	"maps"
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/keyset"
)

// findSharedNumbers flags the rivals whose key two nodes have each given to a different row. It looks at all nodes, because the
// subscriber may only have a copy of one of those rows.
func (s sides) findSharedNumbers(ctx context.Context, keys []keyset.Key, found map[string][]conflict.Rival) error {
	names := slices.Sorted(maps.Keys(found))
	if !slices.ContainsFunc(names, func(node string) bool {
		return slices.ContainsFunc(found[node], func(r conflict.Rival) bool { return r.Sequence != "" })
	}) {
		return nil
	}
	rows := make([][]conflict.Version, len(keys))
	for i := range rows {
		rows[i] = make([]conflict.Version, len(names))
	}
	for at, node := range names {
		t, versions := s[node], make([]*conflict.Version, len(keys))
		for i, r := range found[node] {
			rows[i][at], versions[i] = r.Version, &rows[i][at]
		}
		if err := t.on.CheckTimestamps(ctx, t.key, keys, versions); err != nil {
			return err
		}
		if err := t.on.Consult(ctx, t.tab, t.key, keys, versions); err != nil {
			return err
		}
	}
	for i, versions := range rows {
		shared, _ := conflict.Situation{Names: names, Versions: versions}.SharedNumber()
		for _, node := range names {
			found[node][i].Shared = shared
		}
	}
	return nil
}

package rowsync

import (
	"maps"
	"slices"
)

// differing returns the IDs that do not have the same value on all nodes, sorted.
func differing[V comparable](nodes []map[string]V) []string {
	ids := map[string]struct{}{}
	for i, n := range nodes {
		for id, v := range n {
			for j, o := range nodes {
				if w, ok := o[id]; j != i && (!ok || w != v) {
					ids[id] = struct{}{}
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(ids))
}

// suspects returns the buckets whose checksums differ, in groups. A group has at most limit rows, unless it is a single bucket.
func suspects(nodes [][]sum, limit int64) [][]int {
	var groups [][]int
	room := int64(0)
	for b := range nodes[0] {
		sums := make([]sum, len(nodes))
		for i, n := range nodes {
			sums[i] = n[b]
		}
		if alike(sums) {
			continue
		}
		rows := most(sums)
		if len(groups) == 0 || rows > room {
			groups = append(groups, nil)
			room = limit
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], b)
		room -= rows
	}
	return groups
}

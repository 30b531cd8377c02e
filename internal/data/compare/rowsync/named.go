package rowsync

import (
	"context"
	"slices"

	"healer/internal/data/keyset"
)

// namesRows reports whether the keys in the specification identify rows, and no row filter makes some of them differ
// on purpose.
func (j *job) namesRows() bool {
	return j.spec.Keys != nil && len(j.spec.Filters) == 0 && j.report.Method == Buckets && keyset.Permutation(j.report.Key, j.spec.KeyColumns) != nil
}

// named returns the only rows to compare, if the specification names them.
func (j *job) named() (keys []keyset.Key, ok bool) {
	if !j.namesRows() {
		return nil, false
	}
	order := keyset.Permutation(j.report.Key, j.spec.KeyColumns)
	for _, k := range j.spec.Keys {
		ordered := make(keyset.Key, len(order))
		for i, at := range order {
			ordered[i] = k[at]
		}
		keys = append(keys, ordered)
	}
	return keys, true
}

// forkBatch is settleBatch for the rows of two histories. Nearly all of them differ, so each batch opens the nodes' logs.
const forkBatch = 50_000

// compareNamed compares some rows.
func (j *job) compareNamed(ctx context.Context, keys []keyset.Key) error {
	if j.sifted {
		keys = j.unequal
	}
	size := settleBatch
	if j.spec.Fork != nil {
		size = forkBatch
	}
	for batch := range slices.Chunk(keys, size) {
		if err := j.compareRows(ctx, batch); err != nil {
			return err
		}
		for at := range j.nodes {
			j.counted(at, int64(len(batch)))
		}
	}
	return j.finish(ctx)
}

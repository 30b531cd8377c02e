package rowsync

import (
	"context"
	"slices"

	"healer/internal/data/keyset"
)

// named returns the only rows to compare, if the keys in the specification identify rows and a row
// filter does not make some of them differ on purpose.
func (j *job) named() (keys []keyset.Key, ok bool) {
	key := j.report.Key
	if j.spec.Keys == nil || len(key) != len(j.spec.KeyColumns) || len(j.spec.Filters) > 0 || j.report.Method != Buckets {
		return nil, false
	}
	order := make([]int, len(key))
	for i, column := range key {
		if order[i] = slices.Index(j.spec.KeyColumns, column); order[i] < 0 {
			return nil, false
		}
	}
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

package rowsync

import (
	"context"
	"slices"

	"healer/internal/sql/keyset"
)

// namesRows reports whether the Spec lists keys that identify rows, and the table has no row filter that makes some rows
// differ on purpose.
func (j *job) namesRows() bool {
	return j.spec.Keys != nil && len(j.spec.Filters) == 0 && j.report.Method == Buckets && keyset.Permutation(j.report.Key, j.spec.KeyColumns) != nil
}

// named returns the keys of the only rows to compare, if the Spec lists them.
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

// forkBatch replaces rowsPerBarrier for reconciling two diverged histories. It is larger because nearly all listed rows differ,
// so every batch has to open the nodes' WAL.
const forkBatch = 50_000

// compareNamed compares only the rows with these keys.
func (j *job) compareNamed(ctx context.Context, keys []keyset.Key) error {
	if j.sifted {
		keys = j.unequal
	}
	size := rowsPerBarrier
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

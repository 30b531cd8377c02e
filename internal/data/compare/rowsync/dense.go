package rowsync

import (
	"context"
	"slices"

	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Hashing a row in a sequential scan is about thirty times faster than sending its key to the server and looking it up. So if
// the keys to compare are a large part of their table ("dense"), the table is hashed first, and only the keys of differing
// rows are looked up. The hashes serve only as a filter: differing rows with other keys are neither reported nor repaired.

const (
	// leastDense is the number of keys below which lookups are faster than opening the sessions for hashing. The number is
	// higher for a distant node, to which many more keys are sent in one round trip.
	leastDense, leastDenseFar = 10_000, 100_000
	// bytesPerKey is how many bytes of a table can be hashed in the time of one lookup, allowing for several passes if rows
	// differ. Bytes are used because the size is always known. The row count is unknown until the table is analyzed, and a
	// replayed gap may have just filled the table.
	bytesPerKey = 1 << 10
	// denseListed is how many rows of differing buckets are held in memory at once. Each such group costs one scan of the
	// table, which passes over rowsPerKey rows in the time of one lookup.
	denseListed, rowsPerKey = 25_000, 16
	// mostUnequal limits the keys of differing rows in memory.
	mostUnequal = 100_000
)

// leastDenseOn returns the minimum number of keys for which hashing is considered on these nodes.
func leastDenseOn(nodes []string, permit Permit) int {
	if slices.ContainsFunc(nodes, permit.Far) {
		return leastDenseFar
	}
	return leastDense
}

// mayDiffer hashes the table, and returns a filter that accepts at least every key whose row differs between the nodes. It
// returns nil if all keys must be looked up. keys is the number of keys, and columns their columns (nil if they are whole
// rows). It ignores errors, because the lookups will report them.
func (j *job) mayDiffer(ctx context.Context, columns []string, keys int) func(keyset.Key) bool {
	rows, bytes := j.estimate()
	if j.leastDense == 0 || keys < j.leastDense || bytes > int64(keys)*bytesPerKey {
		return nil
	}
	j.layout = layoutFor(j.opts, max(rows, int64(keys)), bytes)
	sums, err := j.bucketSums(ctx, 1, nil, allRows)
	if err != nil {
		return nil
	}
	totals := slices.Concat(sums...)
	if alike(totals) {
		return func(keyset.Key) bool { return false }
	}
	ofRow, ofKey := j.spelledAlike(columns)
	if len(ofRow) == 0 {
		return nil
	}
	rows = most(totals)
	j.layout = layoutFor(j.opts, rows, bytes)
	unequal := j.unequalRows(ctx, ofRow, max(1, int(rowsPerKey*int64(keys)/rows)))
	if unequal == nil {
		return nil
	}
	return func(k keyset.Key) bool { return unequal[project(k, ofKey)] }
}

// unequalRows returns the keys of all differing rows, projected to the positions in values. It returns nil on error, if there
// are too many, or if more than the given number of passes would be needed.
func (j *job) unequalRows(ctx context.Context, values []int, passes int) map[string]bool {
	sums, err := j.bucketSums(ctx, j.layout.buckets, nil, allRows)
	if err != nil {
		return nil
	}
	groups := suspects(sums, denseListed)
	if len(groups) > passes {
		return nil
	}
	unequal := map[string]bool{}
	for _, group := range groups {
		found, err := j.list(ctx, group, j.layout.buckets)
		if err != nil {
			return nil
		}
		for _, key := range found.differing() {
			unequal[project(key, values)] = true
		}
		if len(unequal) > mostUnequal {
			return nil
		}
	}
	return unequal
}

// spelledAlike returns the key columns in which equal values always have the same text, as positions in the table's key and in
// columns. Only these columns can be compared as text to rule out a row: the key 7.5 also finds the row 7.50.
func (j *job) spelledAlike(columns []string) (ofRow, ofKey []int) {
	for i, name := range j.report.Key {
		first, _ := j.rels[0].def.Column(name)
		ambiguous := slices.ContainsFunc(j.rels, func(r *relation) bool {
			c, _ := r.def.Column(name)
			return c.BuiltinType != first.BuiltinType || !oneSpelling(c)
		})
		if at := slices.Index(columns, name); at >= 0 && !ambiguous {
			ofRow, ofKey = append(ofRow, i), append(ofKey, at)
		}
	}
	return ofRow, ofKey
}

// oneSpelling reports whether equal values of a column have the same text in all of Healer's sessions.
func oneSpelling(c schema.Column) bool {
	switch c.BuiltinType {
	case "int2", "int4", "int8", "oid", "uuid", "bytea", "date", "timestamp", "timestamptz":
		return true
	case "text", "varchar":
		return !c.Nondeterministic
	}
	return false
}

// project encodes the values at the given positions of a key as one string.
func project(key keyset.Key, values []int) string {
	var id []byte
	for _, at := range values {
		id = keyset.AppendKeyValue(id, key[at])
	}
	return string(id)
}

// dropEqualKeys removes from each table's list of keys those that hashing shows to be equal. It skips tables with two diverged
// histories, in which nearly all listed rows differ.
func dropEqualKeys(ctx context.Context, jobs []*job) {
	for _, j := range jobs {
		if !j.fit() || j.spec.Fork != nil || !j.namesRows() {
			continue
		}
		may := j.mayDiffer(ctx, j.spec.KeyColumns, len(j.spec.Keys))
		if may == nil {
			continue
		}
		left := []keyset.Key{} // nil would mean all
		for _, k := range j.spec.Keys {
			if may(k) {
				left = append(left, k)
			}
		}
		for at := range j.nodes {
			j.counted(at, int64(len(j.spec.Keys)-len(left)))
		}
		j.spec.Keys = left
	}
}

package rowsync

import (
	"context"
	"slices"

	"healer/internal/data/keyset"
	"healer/internal/data/server/schema"
)

// A server hashes a row in the order of storage some thirty times faster than a key is sent to it and looked up. So
// where the keys to compare are a good part of their table, the table is hashed first, and only the keys of rows that
// differ are looked up. That is all the hashes are used for: other rows that differ are neither reported nor repaired.

const (
	// leastDense is the number of keys below which lookups take less time than the sessions for hashing. To a far
	// node many more are sent in one round trip.
	leastDense, leastDenseFar = 10_000, 100_000
	// bytesPerKey is how much of a table is hashed, several times if rows differ, in the time of one lookup. The size
	// is always known; the number of rows is not until the table has been analyzed, and a gap may have filled it.
	bytesPerKey = 1 << 10
	// denseListed is how many rows of differing buckets are in memory at once. Each such group takes a pass over the
	// table, and rowsPerKey rows are passed over in the time of one lookup.
	denseListed, rowsPerKey = 25_000, 16
	// mostUnequal limits the keys of differing rows in memory.
	mostUnequal = 100_000
)

// leastDenseOn returns from how many keys on hashing is considered.
func leastDenseOn(nodes []string, permit Permit) int {
	if slices.ContainsFunc(nodes, permit.Far) {
		return leastDenseFar
	}
	return leastDense
}

// mayDiffer returns a test that every key passes whose row is not the same on all nodes; nil if all have to be looked
// up. keys is their number and columns are theirs, nil if they are whole rows. It gives no reason for what fails:
// the lookups will.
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

// unequalRows returns some values of the keys of all rows that differ; nil if that fails, if they are too many, or if
// it takes more than so many passes.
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

// spelledAlike returns the positions, in the table's key and in columns, of the columns in which equal values have
// equal texts. Only these tell that a row is not the one that a key would find: 7.5 finds 7.50.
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

// project returns a comparable form of some values of a key.
func project(key keyset.Key, values []int) string {
	var id []byte
	for _, at := range values {
		id = keyset.AppendKeyValue(id, key[at])
	}
	return string(id)
}

// thinOut leaves, of the named rows of each table, those that hashing does not show to be equal. Nearly all rows of a
// fork differ.
func thinOut(ctx context.Context, jobs []*job) {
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

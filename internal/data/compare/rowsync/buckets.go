package rowsync

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/keyset"
)

// listed is how many rows of differing buckets are kept in memory at once.
const listed = 100_000

// bucketSums reads the rows that meet the conditions, and returns the checksums of n buckets for each node. If seen is set, it is
// called with the number of rows that each statement has read.
func (j *job) bucketSums(ctx context.Context, n buckets, seen func(at int, rows int64), conds func(*relation) []string, params ...[]byte) ([][]sum, error) {
	all := make([][]sum, len(j.rels))
	for i := range all {
		all[i] = make([]sum, n)
	}
	err := j.scan(ctx, func(r *relation, ch chunk) string { return r.bucketsSQL(ch, n, conds(r)...) }, func(at int, rows [][][]byte) error {
		var read int64
		for _, row := range rows {
			b, err := strconv.Atoi(string(row[0]))
			if err != nil {
				return err
			}
			s, err := parseSum(row[1], row[2], row[3])
			if err != nil {
				return err
			}
			all[at][b] = all[at][b].add(s)
			read += s.rows
		}
		if seen != nil {
			seen(at, read)
		}
		return nil
	}, params...)
	return all, err
}

// allRows returns no conditions, and so selects every row.
func allRows(*relation) []string { return nil }

// differingBuckets returns the buckets that differ, in groups small enough to list in memory. It first treats the whole table as
// one bucket, which takes the servers a third less time, and most tables are equal even while they are written. Next it computes
// the checksums of a few wide buckets, and splits those that differ only if they have too many rows. After that step no bucket
// may differ any more, if the differences were just replication lag.
func (j *job) differingBuckets(ctx context.Context) (groups [][]int, n buckets, alike bool, err error) {
	if j.pass == 0 {
		sums, err := j.bucketSums(ctx, 1, j.counted, allRows)
		if err != nil || len(suspects(sums, listed)) == 0 {
			return nil, 1, err == nil, err
		}
	}
	n = min(j.layout.buckets, wideBuckets)
	sums, err := j.bucketSums(ctx, n, nil, allRows)
	if err != nil {
		return nil, n, false, err
	}
	groups = suspects(sums, listed)
	if len(groups) < 2 || n == j.layout.buckets {
		return groups, n, len(groups) == 0, nil
	}
	wide := n
	n = j.layout.buckets
	sums, err = j.bucketSums(ctx, n, nil, func(r *relation) []string { return []string{wide.in(r)} }, intArray(slices.Concat(groups...)))
	return suspects(sums, listed), n, false, err
}

// inBuckets compares a table by buckets of the hash of its key.
func (j *job) inBuckets(ctx context.Context) (alike bool, err error) {
	before := j.explained
	j.explained = map[string]string{}
	return j.byBucket(ctx, func(group []int, n buckets) error {
		found, err := j.list(ctx, group, n)
		if err != nil {
			return err
		}
		keys := found.differing()
		if err := j.compareInBatches(ctx, keys); err != nil || j.known() {
			return err
		}
		for _, key := range keys {
			id := key.ID()
			had := found.had(id)
			if before[id] == had {
				return j.corrupt(key, "differs between nodes in a sequential scan, but not in a lookup by key")
			}
			j.explained[id] = had
		}
		return nil
	})
}

// list reads key and digest of the rows in some of n buckets.
func (j *job) list(ctx context.Context, group []int, n buckets) (*listing, error) {
	found := newListing(len(j.rels))
	sql := func(r *relation, ch chunk) string { return r.membersSQL(ch, n) }
	return found, j.scan(ctx, sql, func(at int, rows [][][]byte) error {
		for _, row := range rows {
			if key := keyOf(row[2:]); !found.add(at, string(row[0]), string(row[1]), key) {
				return j.corrupt(key, "is there twice on "+j.nodes[at].Name)
			}
		}
		return nil
	}, intArray(group))
}

// corrupt is the error for a key that does not lead to its row.
func (j *job) corrupt(key keyset.Key, how string) error {
	return codes.New(integrity.IndexCorrupt).Remedy("check the indexes with pg_amcheck, and REINDEX").
		Errorf("the row with key (%s) %s, which means that an index is corrupt", strings.Join(key, ", "), how)
}

// byBucket computes the checksums of all buckets, and calls look for each group of buckets that differ. It returns true if none
// differed.
func (j *job) byBucket(ctx context.Context, look func(group []int, n buckets) error) (alike bool, err error) {
	groups, n, alike, err := j.differingBuckets(ctx)
	if err != nil {
		return false, err
	}
	if j.pass == 0 {
		j.mu.Lock()
		j.report.Blocks += int64(n)
		j.mu.Unlock()
		if err := j.whichDeleted(ctx, len(groups) > 0); err != nil {
			return false, err
		}
	}
	for _, group := range groups {
		if j.enough() {
			j.mu.Lock()
			j.report.Unexplored += int64(len(group))
			j.mu.Unlock()
			continue
		}
		if err := look(group, n); err != nil {
			return false, err
		}
	}
	return alike, nil
}

// compareInBatches compares the rows with these keys, and repairs them if asked to.
func (j *job) compareInBatches(ctx context.Context, keys []keyset.Key) error {
	for len(keys) > 0 && !j.enough() {
		batch := rowsPerBarrier
		if !j.opts.Repair && j.opts.Found == nil {
			// Use smaller batches, to stop soon after MaxDifferences is reached.
			batch = min(batch, j.opts.MaxDifferences)
		}
		n := min(batch, len(keys))
		if err := j.compareRows(ctx, keys[:n]); err != nil {
			return err
		}
		keys = keys[n:]
	}
	if len(keys) > 0 {
		j.mu.Lock()
		j.report.Unexplored++
		j.mu.Unlock()
	}
	return nil
}

func keyOf(values [][]byte) keyset.Key {
	key := make(keyset.Key, len(values))
	for i, v := range values {
		key[i] = string(v)
	}
	return key
}

func intArray(ns []int) []byte {
	parts := make([]string, len(ns))
	for i, n := range ns {
		parts[i] = strconv.Itoa(n)
	}
	return []byte("{" + strings.Join(parts, ",") + "}")
}

// listing has the rows of some buckets on each node.
type listing struct {
	digests []map[string]string
	rows    []map[string]listedRow
}

type listedRow struct {
	key  keyset.Key
	xmin string
}

func newListing(nodes int) *listing {
	l := &listing{}
	for range nodes {
		l.digests = append(l.digests, map[string]string{})
		l.rows = append(l.rows, map[string]listedRow{})
	}
	return l
}

// add may be called for different nodes at the same time. It returns false if the node has the key
// already.
func (l *listing) add(node int, digest, xmin string, key keyset.Key) bool {
	id := key.ID()
	if _, twice := l.rows[node][id]; twice {
		return false
	}
	l.digests[node][id] = digest
	l.rows[node][id] = listedRow{key, xmin}
	return true
}

// had returns the versions that the nodes have of a row, as one string. Digests alone would not do: a row that clients keep
// inserting and deleting, as in a table of locks, can be on its way to the same node in two passes.
func (l *listing) had(id string) string {
	all := make([]string, len(l.digests))
	for i, d := range l.digests {
		all[i] = d[id] + "@" + l.rows[i][id].xmin
	}
	return strings.Join(all, " ")
}

func (l *listing) differing() []keyset.Key {
	ids := differing(l.digests)
	out := make([]keyset.Key, len(ids))
	for i, id := range ids {
		for _, rows := range l.rows {
			if r, ok := rows[id]; ok {
				out[i] = r.key
				break
			}
		}
	}
	return out
}

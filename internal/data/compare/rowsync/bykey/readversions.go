package bykey

import (
	"context"
	"slices"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// ReadVersions reads rows on one node: a version for each of the keys.
type ReadVersions func(ctx context.Context, keys []keyset.Key) ([]RowVersion, error)

func (read ReadVersions) versions(ctx context.Context, keys []keyset.Key, found func(int, conflict.Version)) error {
	got, err := read(ctx, keys)
	for i, v := range got {
		if v.Present {
			found(i, v.version())
		}
	}
	return err
}

// CompareVersions is like CompareRows, but reads the rows through the caller's function for each node instead of SQL. It
// repairs nothing.
func CompareVersions(ctx context.Context, nodes map[string]ReadVersions, set RowSet, barrier Barrier, policy Policy) ([]Divergence, error) {
	policy.ReportOnly = true
	v := &Verifier{Touched: keyset.New(), Policy: policy.complete(), barrier: barrier}
	t := &Compared{Name: set.Table, Columns: set.Columns}
	t.setPartings(set.Deleted)
	var key []schema.KeyColumn
	for _, c := range set.KeyColumns {
		key = append(key, schema.KeyColumn{Name: c})
	}
	for name, read := range nodes {
		t.On = append(t.On, &Replica{Survivor: &Survivor{Node: name}, Key: key, reads: read})
	}
	slices.SortFunc(t.On, func(a, b *Replica) int { return strings.Compare(a.Node, b.Node) })
	for _, r := range t.On {
		t.Names = append(t.Names, r.Node)
	}
	v.tables = []*Compared{t}
	found, err := v.divergences(ctx, []RowSet{set}, false)
	if err != nil {
		return nil, err
	}
	return found[0], nil
}

// version converts v to a conflict.Version, trusting the caller's timestamp.
func (v RowVersion) version() conflict.Version {
	out := conflict.Version{Present: v.Present, Digest: v.Digest, Stamp: keyset.Stamp{At: keyset.MicrosOrUnknown(v.At), Author: v.Author}}
	if v.Undated {
		out.Dating = conflict.AtLatest
	}
	return out
}

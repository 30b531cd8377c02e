package tail

import (
	"context"
	"slices"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/keyset"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// mostNamed limits the keys in memory. Beyond it, tables count as a whole.
const mostNamed = 200_000

// Rows returns the rows that a span has written or deleted. A set without Keys stands for all rows of its table: it has no
// key, was truncated, or has too many of them.
func (l Log) Rows(ctx context.Context, span Span) (map[topology.TableName]*bykey.RowSet, error) {
	n := naming{sets: map[topology.TableName]*bykey.RowSet{}, known: map[*bykey.RowSet]map[string]bool{}}
	return n.sets, l.changes(ctx, span, func(t *table, m *wal.Change) error {
		n.add(t, m)
		return nil
	})
}

type naming struct {
	sets map[topology.TableName]*bykey.RowSet
	// known has the keys of each set that names its rows.
	known map[*bykey.RowSet]map[string]bool
	keys  int
}

func (n *naming) add(t *table, m *wal.Change) {
	found, left := t.keys(m)
	set := n.sets[t.Table]
	if set == nil {
		set = &bykey.RowSet{Table: t.Table}
		if n.sets[t.Table] = set; t.bound != nil {
			set.KeyColumns, n.known[set] = t.bound.KeyColumns(), map[string]bool{}
		}
	}
	known := n.known[set]
	if known == nil {
		return
	}
	if found == nil && left == nil || n.keys >= mostNamed || !slices.Equal(set.KeyColumns, t.bound.KeyColumns()) {
		n.keys, set.KeyColumns, set.Keys = n.keys-len(known), nil, nil
		delete(n.known, set)
		return
	}
	for _, key := range []keyset.Key{found, left} {
		if id := key.ID(); key != nil && !known[id] {
			known[id], set.Keys, n.keys = true, append(set.Keys, key), n.keys+1
		}
	}
}

package tail

import (
	"context"
	"slices"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// maxKeys limits the number of keys in memory. Beyond it, whole tables are listed instead of keys.
const maxKeys = 200_000

// Rows returns the rows that a span has written or deleted. A set without Keys means the whole table, which is used if the
// table has no key, was truncated, or has too many changed rows.
func (l Log) Rows(ctx context.Context, span Span) (map[topology.TableName]*bykey.RowSet, error) {
	n := rowCollector{sets: map[topology.TableName]*bykey.RowSet{}, known: map[*bykey.RowSet]map[string]bool{}}
	return n.sets, l.changes(ctx, span, func(t *table, m *wal.Change) error {
		n.add(t, m)
		return nil
	})
}

type rowCollector struct {
	sets map[topology.TableName]*bykey.RowSet
	// known holds the encoded keys of each set that still lists individual rows.
	known map[*bykey.RowSet]map[string]bool
	keys  int
}

func (n *rowCollector) add(t *table, m *wal.Change) {
	found, left := t.keys(m)
	set := n.sets[t.Table]
	if set == nil {
		set = &bykey.RowSet{Table: t.Table}
		n.sets[t.Table] = set
		if t.bound != nil {
			set.KeyColumns, n.known[set] = t.bound.KeyColumns(), map[string]bool{}
		}
	}
	known := n.known[set]
	if known == nil {
		return
	}
	if found == nil && left == nil || n.keys >= maxKeys || !slices.Equal(set.KeyColumns, t.bound.KeyColumns()) {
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

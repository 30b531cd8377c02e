package unblock

import (
	"context"
	"slices"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// maxIncoming limits how many rows of one table in one transaction are checked, separately for new rows and for rows that get
// a unique value.
const maxIncoming = 10_000

// incoming is a transaction that a survivor has still to receive.
type incoming struct {
	// at is its commit timestamp.
	at     int64
	tables []*incomingTable
}

// incomingTable is what the transaction does to one of the receiver's tables.
type incomingTable struct {
	b *wal.Binding
	// uniques are the receiver's unique indexes besides the key.
	uniques []otherUnique
	// created holds the keys of the rows that the transaction creates. uniqueChanges holds the rows to which it gives values
	// in other unique indexes.
	created       []keyset.Key
	uniqueChanges []uniqueChange
	// changes counts the changes so far. touched holds the number of the first change to each row, after which the row's old
	// version cannot block anything.
	changes int
	touched map[string]int
}

// otherUnique is a unique index that is not the key; at has the position of each of its
// columns in a tuple of the stream.
type otherUnique struct {
	columns []schema.KeyColumn
	at      []int
}

// uniqueChange is a row that gets unique values by one change.
type uniqueChange struct {
	key    keyset.Key
	change int
	// values has an entry for each of the table's uniques, nil where the values are not
	// sent or one is NULL and so cannot conflict.
	values []keyset.Key
}

// incomingReader reads a provider's stream for another survivor.
type incomingReader struct {
	stream *wal.Stream
	// to is the survivor that has to apply the provider's stream.
	to     *bykey.Survivor
	tables wal.PerRelation[*receiverTable]
}

// receiverTable is a table of the receiver.
type receiverTable struct {
	b       *wal.Binding
	uniques []otherUnique
}

// next returns the provider's first own transaction that changes rows, or nil if there is none. Only the first can be the
// failing one, and the provider does not forward transactions that it has merely applied.
func (in *incomingReader) next(ctx context.Context) (*incoming, error) {
	var tx *incoming
	for c, err := range wal.NewReader(in.stream).Changes(ctx) {
		switch {
		case err != nil:
			return nil, err
		case c.Tx.Origin != "", c.Kind == wal.MsgBegin, c.Kind == wal.MsgCommit && tx == nil:
			continue
		case c.Kind == wal.MsgCommit:
			return tx, nil
		case tx == nil:
			tx = &incoming{at: c.Tx.Time}
		}
		if c.Kind == wal.MsgTruncate {
			continue
		}
		r, err := in.bind(ctx, c.Rel)
		if err != nil {
			return nil, err
		}
		if r != nil {
			tx.table(r).change(c)
		}
	}
	return nil, nil //nolint:nilnil // no transaction is a valid result
}

// table is the transaction's entry for a table.
func (tx *incoming) table(r *receiverTable) *incomingTable {
	i := slices.IndexFunc(tx.tables, func(t *incomingTable) bool { return t.b == r.b })
	if i < 0 {
		i = len(tx.tables)
		tx.tables = append(tx.tables, &incomingTable{b: r.b, uniques: r.uniques, touched: map[string]int{}})
	}
	return tx.tables[i]
}

// change records one change of the transaction.
func (t *incomingTable) change(c *wal.Change) {
	t.changes++
	key, comes := t.b.KeyOf(c.New)
	old, was := t.b.KeyOf(c.Old)
	moved := c.Kind == wal.MsgUpdate && was && comes && old.Encode() != key.Encode()
	if comes {
		_, known := t.touched[key.Encode()]
		if (c.Kind == wal.MsgInsert || moved) && !known && len(t.created) < maxIncoming {
			t.created = append(t.created, key)
		}
		if values := t.valuesOf(c.New); values != nil && len(t.uniqueChanges) < maxIncoming {
			t.uniqueChanges = append(t.uniqueChanges, uniqueChange{key: key, change: t.changes, values: values})
		}
		t.touch(key)
	}
	if was {
		t.touch(old)
	}
}

func (t *incomingTable) touch(key keyset.Key) {
	if id := key.Encode(); t.touched[id] == 0 {
		t.touched[id] = t.changes
	}
}

// valuesOf returns the values of the other unique indexes in a row of the stream; nil
// when it has none.
func (t *incomingTable) valuesOf(row wal.Tuple) (out []keyset.Key) {
	for i, u := range t.uniques {
		values := u.valuesOf(row)
		if values != nil && out == nil {
			out = make([]keyset.Key, len(t.uniques))
		}
		if values != nil {
			out[i] = values
		}
	}
	return out
}

// valuesOf returns the index's values in a row of the stream; nil when one is NULL or was
// not sent.
func (u otherUnique) valuesOf(row wal.Tuple) keyset.Key {
	out := make(keyset.Key, len(u.at))
	for i, at := range u.at {
		if at >= len(row) || row[at].Kind != wal.DatumText {
			return nil
		}
		out[i] = string(row[at].Text)
	}
	return out
}

// collides reports whether the receiver's row with this key, which has the same unique values, can block the change. It cannot
// if it is the changed row itself, or if an earlier change in the transaction has changed it.
func (t *incomingTable) collides(of uniqueChange, key keyset.Key) bool {
	first, touched := t.touched[key.Encode()]
	return !slices.Equal(key, of.key) && (!touched || first > of.change)
}

// bind finds the receiver's table; nil when it has none whose rows can be found by a key.
func (in *incomingReader) bind(ctx context.Context, rel *wal.Relation) (*receiverTable, error) {
	bound, known := in.tables.Of(rel)
	if known {
		return *bound, nil
	}
	tab, err := schema.ReadTable(ctx, in.to.Conn, rel.Table)
	if err != nil {
		return nil, in.to.Wrap(err)
	}
	b, err := wal.Bind(in.to.Node, rel, tab)
	if err != nil || b.Whole {
		return nil, nil //nolint:nilerr,nilnil // then the worker does not fail because of a row
	}
	indexes, err := schema.ReadUniques(ctx, in.to.Conn, rel.Table)
	if err != nil {
		return nil, in.to.Wrap(err)
	}
	*bound = &receiverTable{b: b, uniques: otherUniques(b, indexes)}
	return *bound, nil
}

// otherUniques returns the indexes that are not on the key and whose columns are all
// sent.
func otherUniques(b *wal.Binding, indexes []schema.UniqueIndex) (out []otherUnique) {
	for _, x := range indexes {
		names := make([]string, len(x.Columns))
		for i, c := range x.Columns {
			names[i] = c.Name
		}
		at := b.Positions(x.Columns, false)
		if at != nil && keyset.Permutation(b.KeyColumns(), names) == nil {
			out = append(out, otherUnique{columns: x.Columns, at: at})
		}
	}
	return out
}

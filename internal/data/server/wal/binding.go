package wal

import (
	"encoding/binary"
	"fmt"
	"slices"

	"healer/internal/codes"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Binding maps a relation in the source's stream to the same table on the target.
type Binding struct {
	Rel *Relation
	Tab *schema.Table
	// Key has the columns of the target's index that identifies a row. KeyAt has the position of each of them
	// in a tuple of the stream.
	Key   []schema.KeyColumn
	KeyAt []int
	// Updates is set when old rows include the key, so that UPDATE and DELETE can find
	// their row.
	Updates bool
	// Whole is set when neither the target nor the source has an index that identifies a row. The whole row, as sent, then
	// serves as the key, and the target may have several identical rows.
	Whole bool
	// Columns has the target's column for each column of the stream. Generated columns are included but never written, and a
	// dropped column is treated as generated.
	Columns []schema.Column
	// touched caches the table's entry in the key set touchedIn; see Note.
	touched   *keyset.Table
	touchedIn *keyset.Touched
}

// Bind maps a relation to the target's table, or returns a Fault that says why the changes cannot be applied to that table.
func Bind(node string, rel *Relation, tab *schema.Table) (*Binding, error) {
	stop := func(code, hint, format string, args ...any) error {
		return codes.New(code).On(node).Remedy(hint).Errorf("table %s: %w", rel.Table, fmt.Errorf(format, args...))
	}
	if tab == nil {
		return nil, stop("table_missing", "create the table with the same definition as on the other nodes, then run the recovery again",
			"does not exist on this node, but the transactions to replay change it")
	}
	b := &Binding{Rel: rel, Tab: tab}
	for _, c := range rel.Columns {
		col, ok := tab.Column(c.Name)
		if c.Dropped {
			col, ok = schema.Column{Name: c.Name, Type: "text", Generated: true}, true
		}
		if !ok {
			return nil, stop("column_missing", "finish the migration on all survivors, or add the column as it is defined on the others; then run the recovery again",
				"has no column %q, but the transactions to replay have values for it", c.Name)
		}
		b.Columns = append(b.Columns, col)
	}
	if !b.ChooseKey() && !b.chooseRow() {
		return nil, stop("no_usable_key",
			"give the table a primary key (not deferrable) that is part of its replica identity on every node",
			"has no unique index by which to find the rows that the replayed transactions change")
	}
	return b, nil
}

// ChooseKey selects the first index whose columns are all in the replica identity, so that old rows include them. Failing that,
// it selects an index whose columns are all in the stream, which is enough for INSERTs.
func (b *Binding) ChooseKey() bool {
	for _, identity := range []bool{true, false} {
		for _, k := range b.Tab.Keys {
			if at := b.Positions(k.Columns, identity); at != nil {
				b.Key, b.KeyAt, b.Updates = k.Columns, at, identity
				return true
			}
		}
	}
	return false
}

// chooseRow uses all columns as the key of a table that has none on the target. That is possible if the table has no key on the
// source either, or has REPLICA IDENTITY FULL there.
func (b *Binding) chooseRow() bool {
	keyed := slices.ContainsFunc(b.Rel.Columns, func(c RelColumn) bool { return c.Key })
	if len(b.Tab.Keys) > 0 || (keyed && b.Rel.Identity != IdentityFull) {
		return false
	}
	b.Whole, b.Updates = true, b.Rel.Identity == IdentityFull
	for i, c := range b.Columns {
		if !c.Generated && !b.Rel.Columns[i].Filled {
			b.Key = append(b.Key, schema.KeyColumn{Name: c.Name, Type: c.Type, EqualityOperator: c.EqualityOperator})
			b.KeyAt = append(b.KeyAt, i)
		}
	}
	return true
}

// Positions returns the positions of the key's columns in a tuple of the stream. It returns nil if one of them is not in the
// stream or, when identity is set, not in the replica identity.
func (b *Binding) Positions(key []schema.KeyColumn, identity bool) []int {
	at := make([]int, len(key))
	for i, k := range key {
		at[i] = slices.IndexFunc(b.Rel.Columns, func(c RelColumn) bool {
			return c.Name == k.Name && (!identity || c.Key)
		})
		if at[i] < 0 {
			return nil
		}
	}
	return at
}

// Note returns the table's entry in the set of touched keys.
func (b *Binding) Note(t *keyset.Touched) *keyset.Table {
	if b.touched != nil && b.touchedIn == t {
		return b.touched
	}
	tab := t.Table(b.Rel.Table, b.KeyColumns())
	if tab.Sent == nil {
		tab.Whole = b.Whole
	}
	b.Rel.NoteColumns(tab)
	b.touched, b.touchedIn = tab, t
	return tab
}

// NoteColumns adds the relation's columns to those that are compared.
func (r *Relation) NoteColumns(tab *keyset.Table) {
	for _, c := range r.Columns {
		if !c.Dropped && !slices.Contains(tab.Sent, c.Name) {
			tab.Sent = append(tab.Sent, c.Name)
		}
	}
}

// KeyColumns returns the names of the key's columns.
func (b *Binding) KeyColumns() []string {
	names := make([]string, len(b.Key))
	for i, k := range b.Key {
		names[i] = k.Name
	}
	return names
}

// KeyOf extracts the key from a row of the stream. It returns false if the row lacks a key value.
func (b *Binding) KeyOf(row Tuple) (keyset.Key, bool) {
	id, ok := b.AppendKey(nil, row)
	if !ok {
		return nil, false
	}
	return keyset.DecodeKey(string(id)), true
}

// AppendKey appends the encoded key of a row to id; see keyset.Key.Encode. It returns false if the row lacks a key value.
func (b *Binding) AppendKey(id []byte, row Tuple) ([]byte, bool) {
	for _, at := range b.KeyAt {
		if at >= len(row) {
			return id, false
		}
		switch text := row[at].Text; {
		case b.Whole && row[at].Kind == DatumNull:
			id = keyset.AppendKeyValue(id, keyset.NullValue)
		case row[at].Kind != DatumText:
			return id, false
		case b.Whole:
			id = binary.AppendUvarint(id, uint64(len(keyset.ValueMark)+len(text)))
			id = append(append(id, keyset.ValueMark...), text...)
		default:
			id = keyset.AppendKeyValue(id, text)
		}
	}
	return id, true
}

// IsKey reports whether the stream's column i belongs to the key.
func (b *Binding) IsKey(i int) bool { return slices.Contains(b.KeyAt, i) }

package wal

import (
	"encoding/binary"
	"fmt"
	"slices"

	"healer/internal/data/keyset"
	"healer/internal/data/server/schema"
	"healer/topology"
)

// Binding connects a table in S's stream with the same table on T.
type Binding struct {
	Rel *Relation
	Tab *schema.Table
	// Key is the index of T that identifies a row; KeyAt has the position of
	// each of its columns in a tuple of the stream.
	Key   []schema.KeyColumn
	KeyAt []int
	// Updates is set when old rows include the key, so that UPDATE and DELETE can find
	// their row.
	Updates bool
	// Whole is set when no index identifies a row on T or S. Then the key is the whole
	// row as sent, and T may have the same row several times.
	Whole bool
	// Columns has T's column for each column of the stream. Generated ones are included,
	// but never written; a dropped one counts as generated.
	Columns []schema.Column
	// touched has the table's keys in the set touchedIn; see note.
	touched   *keyset.Table
	touchedIn *keyset.Touched
}

// Bind finds T's table for a relation, or returns a Fault that says why it cannot be
// used.
func Bind(node string, rel *Relation, tab *schema.Table) (*Binding, error) {
	stop := func(code, hint, format string, args ...any) error {
		return &topology.Fault{
			Class: topology.Permanent, Code: code, Node: node, Hint: hint,
			Err: fmt.Errorf("table %s: %w", rel.Table, fmt.Errorf(format, args...)),
		}
	}
	if tab == nil {
		return nil, stop("table_missing", "create the table as it is on the other nodes, then run the recovery again",
			"is not here, but the gap has changes of it")
	}
	b := &Binding{Rel: rel, Tab: tab}
	for _, c := range rel.Columns {
		col, ok := tab.Column(c.Name)
		if c.Dropped {
			col, ok = schema.Column{Name: c.Name, Type: "text", Generated: true}, true
		}
		if !ok {
			return nil, stop("column_missing", "finish the migration on all survivors, or add the column as it is on the others; then run the recovery again",
				"has no column %q, but the gap has values for it", c.Name)
		}
		b.Columns = append(b.Columns, col)
	}
	if !b.ChooseKey() && !b.chooseRow() {
		return nil, stop("no_usable_key",
			"give the table a primary key (not deferrable) that is part of its replica identity on every node",
			"has no unique index by which a row of the gap can be found")
	}
	return b, nil
}

// ChooseKey selects the first index whose columns are all in the replica identity, so
// that old rows include them. If there is none, it selects one whose columns are at least
// sent: enough for inserts.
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

// chooseRow uses all columns as the key, for a table that has no key on S either, or
// whose old rows are sent in full.
func (b *Binding) chooseRow() bool {
	keyed := slices.ContainsFunc(b.Rel.Columns, func(c RelColumn) bool { return c.Key })
	if len(b.Tab.Keys) > 0 || (keyed && b.Rel.Identity != IdentityFull) {
		return false
	}
	b.Whole, b.Updates = true, b.Rel.Identity == IdentityFull
	for i, c := range b.Columns {
		if !c.Generated {
			b.Key = append(b.Key, schema.KeyColumn{Name: c.Name, Type: c.Type, EqualityOperator: c.EqualityOperator})
			b.KeyAt = append(b.KeyAt, i)
		}
	}
	return true
}

// Positions returns where a tuple of the stream has the columns of a key; nil if it lacks
// one, or, with identity, if old rows lack one.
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

// KeyColumns names the key's columns.
func (b *Binding) KeyColumns() []string {
	names := make([]string, len(b.Key))
	for i, k := range b.Key {
		names[i] = k.Name
	}
	return names
}

// KeyOf returns the key in a row of the stream; false when it is incomplete.
func (b *Binding) KeyOf(row Tuple) (keyset.Key, bool) {
	id, ok := b.AppendKey(nil, row)
	if !ok {
		return nil, false
	}
	return keyset.DecodeKey(string(id)), true
}

// AppendKey appends the encoded key of a row; see Key.encode.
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

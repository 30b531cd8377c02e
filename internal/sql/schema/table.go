package schema

import (
	"slices"

	"healer/internal/sql/keyset"
	"healer/topology"
)

// Table is a table's definition on one server. Which fields are set depends on which parts of the definition were read.
type Table struct {
	Name topology.TableName
	// Partitioned is set for a partitioned table, whose rows are in its partitions.
	Partitioned bool
	// HasReplicaIdentity is set when the table has a replica identity that fits its publications. Without one,
	// PostgreSQL refuses the updates and deletes that it would have to publish.
	HasReplicaIdentity bool
	Columns            []Column
	// Keys are the unique indexes that can identify a row: first the primary key, then
	// the replica identity index if it is a different one.
	Keys []UniqueIndex
	// Uniques are all valid unique indexes, the primary key first.
	Uniques []UniqueIndex
	// Sequences are the sequences that the columns own, as SQL names.
	Sequences []string
	// Created is when the table was made, Named when it got its name or its owner; see AlteredAt.
	Created, Named int64
	Bulk           Bulk
	Size           Size
}

// Size is how large a table is, with its partitions.
type Size struct {
	// Rows is PostgreSQL's estimate of the number of rows.
	Rows int64
	// Pages is the length of the largest partition's heap, Bytes the size of all with TOAST.
	Pages, Bytes int64
}

// Bulk says how many rows of a table can be written at once.
type Bulk struct {
	// Possible is false if triggers or rules fire for replicated changes, because they may distinguish one
	// statement from many; or if a cast from text is a user's function, because that may differ from the
	// type's input function.
	Possible bool
	// AnyOrder is set when there is no unique constraint besides the key.
	AnyOrder bool
	// Copy is set when COPY may write the rows, which row security forbids.
	Copy bool
}

// Column is a column of a table.
type Column struct {
	Name string
	// Type is the type's SQL name, qualified, without a modifier.
	Type string
	// BuiltinType is the name in pg_type of a built-in base type, for a domain that of its base type; else it is empty.
	BuiltinType string
	// NotNull columns have no NULL: a constraint that is NOT VALID does not count.
	NotNull bool
	// Nondeterministic is set if the collation takes some different texts for equal.
	Nondeterministic bool
	// Generated columns are computed by the server and never written.
	Generated bool
	// GeneratedAlways marks GENERATED ALWAYS AS IDENTITY: an INSERT can set it only with
	// OVERRIDING SYSTEM VALUE, an UPDATE never.
	GeneratedAlways bool
	// EqualityOperator is the btree equality operator of a plain type, empty where there is none.
	// Equal texts are equal by it, but not the other way round.
	EqualityOperator string
	// DeltaApply is set for a column that adds the difference made by an UPDATE instead of
	// taking its value: an option that Spock's patches add to PostgreSQL.
	DeltaApply bool
	// Sum is set if it does so with Spock's own function. Another may compute anything.
	Sum bool
	// Altered is when the column was last altered, in microseconds since 2000; 0 if that is not known. See AlteredAt.
	Altered int64
}

// Column returns the column with that name, if there is one.
func (t *Table) Column(name string) (Column, bool) {
	i := slices.IndexFunc(t.Columns, func(c Column) bool { return c.Name == name })
	if i < 0 {
		return Column{}, false
	}
	return t.Columns[i], true
}

// Deltas returns the names of the delta-apply columns.
func (t *Table) Deltas() (names []string) {
	for _, c := range t.Columns {
		if c.DeltaApply {
			names = append(names, c.Name)
		}
	}
	return names
}

// Writable returns the name of a column that an UPDATE may set.
func (t *Table) Writable() (string, bool) {
	i := slices.IndexFunc(t.Columns, func(c Column) bool { return !c.Generated && !c.GeneratedAlways })
	if i < 0 {
		return "", false
	}
	return t.Columns[i].Name, true
}

// SQL is the table as a target of INSERT.
func (t *Table) SQL() string { return QuoteTable(t.Name) }

// Only is the table as a target of UPDATE, DELETE and SELECT: without the tables that
// inherit from it, as in logical replication.
func (t *Table) Only() string {
	if t.Partitioned {
		return t.SQL()
	}
	return "ONLY " + t.SQL()
}

// KeyOn returns the unique index on exactly these columns, in their order.
func (t *Table) KeyOn(columns []string) []KeyColumn {
	for _, k := range t.Keys {
		names := make([]string, len(k.Columns))
		for i, c := range k.Columns {
			names[i] = c.Name
		}
		if order := keyset.Permutation(columns, names); order != nil {
			out := make([]KeyColumn, len(order))
			for i, j := range order {
				out[i] = k.Columns[j]
			}
			return out
		}
	}
	return nil
}

// RowOf returns all columns as a key; nil when one is missing.
func (t *Table) RowOf(columns []string) []KeyColumn {
	key := make([]KeyColumn, 0, len(columns))
	for _, name := range columns {
		c, ok := t.Column(name)
		if !ok || c.Generated {
			return nil
		}
		key = append(key, KeyColumn{Name: c.Name, Type: c.Type, EqualityOperator: c.EqualityOperator})
	}
	return key
}

// Package dropped saves the rows and definition of a table or a column before a schema change drops it, and can restore them.
package dropped

import (
	"slices"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/repair/gate"
	"healer/topology"
)

// Fate labels the rows that this package saves, to distinguish them from row versions that a repair replaced.
const Fate gate.Fate = "dropped"

// The reasons recorded with saved rows. Each scan of a table ends with one extra row that holds its definition.
const (
	ofTable      = "table"
	ofColumns    = "column"
	ofDefinition = "definition"
)

// definition describes a dropped table, or the columns of one table that are dropped together.
type definition struct {
	// Columns are the dropped columns; empty if the whole table is dropped.
	Columns []string `json:"columns,omitempty"`
	// Key has the columns that identify a row, and Read those that are saved. Without a Key, a row is identified by all of Read
	// if the table is dropped, and by the remaining columns if only columns are.
	Key  []string `json:"key,omitempty"`
	Read []string `json:"read"`
	// Needed recreates the table or columns as they were just before the drop. Rest has what an earlier stage had already
	// removed, such as indexes and foreign keys, under the names from before the migration.
	Needed ddl.Side `json:"needed"`
	Rest   ddl.Side `json:"rest"`

	table topology.TableName
}

// definitions describes what the changes drop on a node. node.Now must be its schema just before the changes.
func definitions(node ddl.Side, changes []ddl.Change) (out []definition) {
	gone, roots := map[catalog.ID]bool{}, map[*catalog.Object][]*catalog.Object{}
	var tables []*catalog.Object
	for _, c := range changes {
		if c.Stage != ddl.Drop {
			continue
		}
		gone[c.From.ID] = true
		if c.Destructive {
			table := c.From.Within(catalog.Table)
			if roots[table] == nil {
				tables = append(tables, table)
			}
			roots[table] = append(roots[table], c.From)
		}
	}
	var isGone func(*catalog.Object) bool
	isGone = func(o *catalog.Object) bool { return o != nil && (gone[o.ID] || isGone(o.Up)) }
	for _, table := range tables {
		d := definition{table: table.Table(), Needed: ddl.Excerpt(node.Now, roots[table], isGone), Rest: rest(node, roots[table], isGone)}
		d.describe(node.Now, table, roots[table])
		out = append(out, d)
	}
	return out
}

// describe finds the key and the columns to save.
func (d *definition) describe(s *catalog.Snapshot, table *catalog.Object, roots []*catalog.Object) {
	var columns []*catalog.Object
	var key []catalog.ID
	for _, o := range s.Objects {
		switch {
		case o.Up != table:
		case o.Kind == catalog.Column && !o.Has(catalog.Variety):
			columns = append(columns, o)
		case o.Kind == catalog.Constraint && o.Facts[catalog.Variety] == "p", key == nil && o.Settings[catalog.ReplicaIdentity] != "":
			key = o.Needs
		}
	}
	for _, c := range columns {
		if slices.Contains(key, c.ID) {
			d.Key = append(d.Key, c.Name)
		}
		if slices.Contains(roots, c) {
			d.Columns = append(d.Columns, c.Name)
		}
	}
	if len(d.Key) < len(key) { // a key column is generated
		d.Key = nil
	}
	for _, c := range columns {
		if d.Key == nil || d.Columns == nil || slices.Contains(d.Key, c.Name) || slices.Contains(d.Columns, c.Name) {
			d.Read = append(d.Read, c.Name)
		}
	}
}

// rest returns an excerpt of the schema before the migration, with the indexes and constraints on the dropped columns and the
// OWNED BY links of their sequences. It omits tables and columns that had to give up their names.
func rest(node ddl.Side, roots []*catalog.Object, isGone func(*catalog.Object) bool) ddl.Side {
	var from []*catalog.Object
	part := map[catalog.ID]bool{}
	for _, o := range node.Was.Objects {
		if slices.ContainsFunc(roots, func(r *catalog.Object) bool { return r.ID == o.ID && r.Key() == o.Key() }) {
			from, part[o.ID] = append(from, o), true
		} else if part[o.Parent] {
			part[o.ID] = true
		}
	}
	for _, o := range node.Was.Objects {
		tied := o.Kind == catalog.OwnedBy || (o.Kind == catalog.Index || o.Kind == catalog.Constraint) && o.Table() == roots[0].Table()
		if tied && slices.ContainsFunc(o.Needs, func(id catalog.ID) bool { return part[id] }) {
			from, part[o.ID] = append(from, o), true
		}
	}
	stays := map[catalog.ID]bool{}
	for _, o := range node.Now.Objects {
		stays[o.ID] = !isGone(o)
	}
	return ddl.Excerpt(node.Was, from, func(o *catalog.Object) bool { return part[o.ID] || o.Kind == catalog.Function && !stays[o.ID] })
}

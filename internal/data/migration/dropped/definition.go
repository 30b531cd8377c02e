// Package dropped saves a table or a column, with its definition, before a schema change drops it, and brings it back.
package dropped

import (
	"slices"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/repair/gate"
	"healer/topology"
)

// Fate is that of the saved rows. They are no versions that a repair has replaced.
const Fate gate.Fate = "dropped"

// The reasons of saved rows. Each reading of a table ends with a row that has its definition.
const (
	ofTable      = "table"
	ofColumns    = "column"
	ofDefinition = "definition"
)

// definition is a table, or the columns of one that are dropped together.
type definition struct {
	// Columns are those that are dropped; none if it is the table.
	Columns []string `json:"columns,omitempty"`
	// Key identifies a row. If it is empty, all of Read does for a table, and the other columns do for a column.
	Key  []string `json:"key,omitempty"`
	Read []string `json:"read"`
	// Needed makes it again as it was just before the drop. Rest has what an earlier stage had taken from it, such as
	// indexes and foreign keys, under the names of before the deployment.
	Needed ddl.Side `json:"needed"`
	Rest   ddl.Side `json:"rest"`

	table topology.TableName
}

// definitions describes what the changes drop on a node, whose schema is as just before them.
func definitions(node ddl.Side, changes []ddl.Change) (out []definition) {
	gone, roots := map[catalog.ID]bool{}, map[*catalog.Object][]*catalog.Object{}
	var tables []*catalog.Object
	for _, c := range changes {
		if c.Stage != ddl.Drop {
			continue
		}
		if gone[c.From.ID] = true; c.Destructive {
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

// describe finds the columns to read.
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
	if len(d.Key) < len(key) { // a part of it is generated
		d.Key = nil
	}
	for _, c := range columns {
		if d.Key == nil || d.Columns == nil || slices.Contains(d.Key, c.Name) || slices.Contains(d.Columns, c.Name) {
			d.Read = append(d.Read, c.Name)
		}
	}
}

// rest is an excerpt of the schema before the deployment, with the indexes and constraints on dropped columns, and the
// ties of their sequences. It is empty for what has had to give up its name.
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

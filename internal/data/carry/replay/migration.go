package replay

import (
	"fmt"
	"slices"

	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
	"healer/topology"
)

// migration compares what has happened to a relation on the source with the tables on the target. Tables and columns
// are matched between nodes only by name. So if a name has moved to another table or column on the source, it must have
// moved on the target too.
type migration struct {
	*relation
	source, node string
	// old is the target's table with the logged name, and tab its table with the source's current name. Either may be nil.
	old, tab *schema.Table
	// swapped is a table that seems to have exchanged names with tab on the target alone.
	swapped topology.TableName
	// at is the commit timestamp of the change.
	at int64
	// confirmed is set if equal names on source and target may be trusted without further evidence.
	confirmed bool
}

// doubt explains why the target may not have run the same migrations as the source. It is empty if nothing suggests that.
func (m migration) doubt() string {
	if lacks := m.lacks(); lacks != "" || m.confirmed {
		return lacks
	}
	switch {
	case m.now.Replaced && m.old != nil && m.old.Named <= m.at:
		return fmt.Sprintf("its name now belongs to another table on %s, and there is no sign of the same change on %s", m.source, m.node)
	case m.swapped.Name != "":
		return fmt.Sprintf("it seems to have swapped names with %s on %s, but not on %s", m.swapped, m.node, m.source)
	case m.now.Dropped || m.tab == nil:
		return ""
	}
	return m.doubtColumns()
}

// lacks describes a part of the migration that the target has certainly not run; empty if there is none.
func (m migration) lacks() string {
	switch {
	case m.now.Dropped && !m.now.Replaced && m.old != nil:
		return fmt.Sprintf("it was dropped on %s, but not on %s", m.source, m.node)
	case m.tab == nil && m.now.Rel.Table != m.rel.Table:
		return fmt.Sprintf("it was renamed to %s on %s, and %s has no such table", m.now.Rel.Table, m.source, m.node)
	case m.tab == nil:
		return ""
	}
	for i, c := range m.now.Rel.Columns {
		if _, has := m.tab.Column(c.Name); !has && !c.Dropped && c.Name != m.rel.Columns[i].Name {
			return fmt.Sprintf("its column %q was renamed to %q on %s, but %s has no column %[2]q", m.rel.Columns[i].Name, c.Name, m.source, m.node)
		}
	}
	return ""
}

func (m migration) doubtColumns() string {
	var altered []string
	for _, c := range m.tab.Columns {
		if c.Altered > m.at && c.Altered != m.tab.Created {
			altered = append(altered, c.Name)
		}
	}
	for i, c := range m.rel.Columns {
		here, has := m.tab.Column(c.Name)
		if has && here.Altered <= m.at && c.Name != m.now.Rel.Columns[i].Name && slices.Contains(m.now.Columns, c.Name) {
			return fmt.Sprintf("the name %q now belongs to another column on %s, and there is no sign of the same change on %s", c.Name, m.source, m.node)
		}
		if other, ok := crossed(c.Name, altered, m.now.Columns); ok {
			return fmt.Sprintf("its columns %q and %q seem to have swapped names on only one of %s and %s", c.Name, other, m.node, m.source)
		}
	}
	return ""
}

// crossed returns a name that precedes the given name in one list and follows it in the other.
func crossed[T comparable](name T, here, there []T) (other T, ok bool) {
	a, b := slices.Index(here, name), slices.Index(there, name)
	if a < 0 || b < 0 {
		return other, false
	}
	for i, o := range here {
		if j := slices.Index(there, o); j >= 0 && (i < a) != (j < b) {
			return o, true
		}
	}
	return other, false
}

// unclear explains why the changes cannot be expressed in the current columns; nil if they can.
func (m migration) unclear() error {
	for i, c := range m.now.Rel.Columns {
		if c.Dropped && c.Key && m.rel.Identity != wal.IdentityFull {
			return fmt.Errorf("the table's replica identity column %q was dropped, so the rows that earlier changes refer to cannot be found", m.rel.Columns[i].Name)
		}
	}
	return m.now.Unclear
}

// forTarget returns the relation with the names to use on the target. A column that only the source has dropped so far still
// receives its values, because it may be NOT NULL.
func (m migration) forTarget() *wal.Relation {
	rel := *m.now.Rel
	rel.Columns = slices.Clone(rel.Columns)
	for i, was := range m.rel.Columns {
		if !rel.Columns[i].Dropped || m.tab == nil || slices.Contains(m.now.Columns, was.Name) {
			continue
		}
		// Not for a table without a key: its rows are compared by all columns, which the source must have too.
		if _, has := m.tab.Column(was.Name); has && len(m.tab.Keys) > 0 {
			rel.Columns[i] = was
		}
	}
	return &rel
}

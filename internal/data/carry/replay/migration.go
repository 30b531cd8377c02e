package replay

import (
	"fmt"
	"slices"

	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// migration compares what became of a relation on S with T's tables. Between nodes only names connect
// tables and columns. So where a name has passed to another table or column on S, it must have on T too.
type migration struct {
	*relation
	source, node string
	// old is T's table with the logged name, tab that with the present one; nil if there is none.
	old, tab *schema.Table
	// swapped is a table that seems to have exchanged names with tab on T alone.
	swapped topology.TableName
	// at is the commit timestamp of the change.
	at int64
	// confirmed is set if equal names on S and T need no evidence.
	confirmed bool
}

// doubt says why T may not have had the same migrations as S; empty if nothing suggests that.
func (m migration) doubt() string {
	if lacks := m.lacks(); lacks != "" || m.confirmed {
		return lacks
	}
	switch {
	case m.now.Replaced && m.old != nil && m.old.Named <= m.at:
		return fmt.Sprintf("another table has got that name on %s since, and nothing shows that it has on %s", m.source, m.node)
	case m.swapped.Name != "":
		return fmt.Sprintf("it seems to have swapped names with %s on %s, but not on %s", m.swapped, m.node, m.source)
	case m.now.Dropped || m.tab == nil:
		return ""
	}
	return m.doubtColumns()
}

// lacks names a part of the migration that T certainly has not had.
func (m migration) lacks() string {
	switch {
	case m.now.Dropped && !m.now.Replaced && m.old != nil:
		return fmt.Sprintf("it was dropped on %s, but not on %s", m.source, m.node)
	case m.tab == nil && m.now.Rel.Table != m.rel.Table:
		return fmt.Sprintf("it is called %s on %s now, and %s has no such table", m.now.Rel.Table, m.source, m.node)
	case m.tab == nil:
		return ""
	}
	for i, c := range m.now.Rel.Columns {
		if _, has := m.tab.Column(c.Name); !has && !c.Dropped && c.Name != m.rel.Columns[i].Name {
			return fmt.Sprintf("its column %q is called %q on %s now, and %s has no such column", m.rel.Columns[i].Name, c.Name, m.source, m.node)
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
			return fmt.Sprintf("another column has got the name %q on %s since, and nothing shows that it has on %s", c.Name, m.source, m.node)
		}
		if other, ok := crossed(c.Name, altered, m.now.Columns); ok {
			return fmt.Sprintf("its columns %q and %q seem to have swapped names on only one of %s and %s", c.Name, other, m.node, m.source)
		}
	}
	return ""
}

// crossed returns a name that comes before the given one in one list, and after it in the other.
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

// unclear is why the changes cannot be expressed in the present columns.
func (m migration) unclear() error {
	for i, c := range m.now.Rel.Columns {
		if c.Dropped && c.Key && m.rel.Identity != wal.IdentityFull {
			return fmt.Errorf("column %q, by which the log identifies its rows, was dropped", m.rel.Columns[i].Name)
		}
	}
	return m.now.Unclear
}

// awaitsDDL reports that T's table is still as it was logged, with an engine that replicates DDL: the
// migration is further on in the gap. lost are the origins under which S has applied F's transactions.
func (m migration) awaitsDDL(lost []uint32) bool {
	later := slices.ContainsFunc(m.now.By, func(a wal.Alteration) bool {
		return a.At > m.at && slices.Contains(lost, uint32(a.Origin)) //nolint:gosec // an oid
	})
	_, err := wal.Bind(m.node, m.rel, m.old)
	return err == nil && (later || m.lacks() != "")
}

// forTarget has the names for T. A column that only S has dropped so far still gets its values: it may be
// NOT NULL.
func (m migration) forTarget() *wal.Relation {
	rel := *m.now.Rel
	rel.Columns = slices.Clone(rel.Columns)
	for i, was := range m.rel.Columns {
		if !rel.Columns[i].Dropped || m.tab == nil || slices.Contains(m.now.Columns, was.Name) {
			continue
		}
		// Without a key rows are compared by all their columns, which S must have too.
		if _, has := m.tab.Column(was.Name); has && len(m.tab.Keys) > 0 {
			rel.Columns[i] = was
		}
	}
	return &rel
}

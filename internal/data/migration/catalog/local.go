package catalog

import (
	"slices"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// What depends on an object that stays on its node stays there too, because no other node could create it. The event
// triggers follow the same rule.

// rootsQuery selects the objects that stay although no pattern names them: temporary ones, and those of pg_repack. Row
// types and array types have no dependency on their schema.
const rootsQuery = `WITH n AS (
	SELECT oid FROM pg_namespace WHERE nspname ~ '^pg_temp_' UNION ALL ` + schema.RepackSchema + `)
SELECT 'pg_namespace'::regclass::oid, oid, 0 FROM n
UNION ALL SELECT classid, objid, 0 FROM pg_depend
	WHERE refclassid = 'pg_namespace'::regclass AND refobjid IN (TABLE n) AND classid <> 'pg_extension'::regclass
UNION ALL SELECT tableoid, oid, 0 FROM pg_type WHERE typnamespace IN (TABLE n)
UNION ALL SELECT tableoid, oid, 0 FROM pg_class
	WHERE relkind = 'i' AND relname ~ '^index_[0-9]+$' AND EXISTS ` + schema.RepackSchema

// unreplicatedQuery selects the tables that may stay for the type of a column: those that have a type which is not
// built in, and are neither published nor subscribed to. Parents and children count as one table. With pglogical or
// Spock, whose catalogs not every role can read, all tables count as replicated.
const unreplicatedQuery = `SELECT tableoid, oid, 0 FROM pg_class
WHERE relkind IN ('r', 'p') AND relnamespace IN ` + userSchemas + `
	AND oid IN (SELECT objid FROM pg_depend
		WHERE refclassid = 'pg_type'::regclass AND refobjid >= ` + firstUserOID + ` AND classid = 'pg_class'::regclass)
	AND NOT EXISTS (SELECT FROM pg_extension WHERE extname IN ('pglogical', 'spock'))
	AND (relpersistence = 'u' OR NOT EXISTS (SELECT FROM pg_publication WHERE puballtables))
EXCEPT (WITH RECURSIVE replicated(oid) AS (
		SELECT prrelid FROM pg_publication_rel UNION SELECT srrelid FROM pg_subscription_rel
		UNION SELECT oid FROM pg_class WHERE relkind IN ('r', 'p') AND relpersistence = 'p'
			AND relnamespace IN (SELECT pnnspid FROM pg_publication_namespace)
		UNION SELECT other FROM replicated JOIN (
			SELECT inhrelid, inhparent FROM pg_inherits UNION ALL SELECT inhparent, inhrelid FROM pg_inherits
		) kin(oid, other) USING (oid))
	SELECT 'pg_class'::regclass::oid, oid, 0 FROM replicated)`

// ties has, for each object, those that stay on the node if it does. Under the zero ID are those that always stay.
type ties map[ID][]ID

func (p *parser) ids(rows db.Rows) map[ID]bool {
	all := make(map[ID]bool, len(rows))
	for _, row := range rows {
		all[p.id(row)] = true
	}
	return all
}

func (g graph) ties(roots, unreplicated map[ID]bool) ties {
	t := ties{}
	for id := range roots {
		t[ID{}] = append(t[ID{}], id)
	}
	for _, d := range g.dependencies {
		on := ID{Class: d.on.Class, OID: d.on.OID}
		if o := g.object(d.on); o != nil && !roots[on] {
			if o.Kind == Extension {
				continue // its members are on all nodes
			}
			on = o.ID
		}
		if of, tied := g.tiedBy(d, unreplicated); tied {
			t[on] = append(t[on], of)
		}
	}
	return t
}

// tiedBy returns the object that stays if the one that d depends on does. The columns, defaults and constraints of a
// table stay only with it, because they decide which rows it takes.
func (g graph) tiedBy(d dependency, unreplicated map[ID]bool) (_ ID, tied bool) {
	o := g.object(d.of)
	if o == nil {
		return d.of, true
	}
	switch o.Kind {
	case Extension, Default, Constraint:
		return ID{}, false
	case Table:
		return o.ID, d.of == o.ID && d.on.Class == classOfRelations
	case Column:
		return o.Parent, d.of == o.ID && d.on.Class == classOfTypes && unreplicated[o.Parent]
	}
	return o.ID, true
}

// Without returns the snapshot without the objects that stay on its node: those that match a pattern, those of
// pg_repack, and whatever depends on these or on a temporary object.
func (s *Snapshot) Without(patterns []string) *Snapshot {
	named := s.named(patterns)
	tied := s.tiedTo(named)
	stays := func(o *Object) bool { return named[o.ID] || tied[o.ID] }
	if !slices.ContainsFunc(s.Objects, stays) {
		return s
	}
	out := s.With(slices.DeleteFunc(slices.Clone(s.Objects), stays))
	out.read, out.Tied = s.read, tied
	return out
}

// named returns the objects that match a pattern, their children, and the sequences owned by their columns.
func (s *Snapshot) named(patterns []string) map[ID]bool {
	if len(patterns) == 0 {
		return nil
	}
	named := map[ID]bool{}
	for _, o := range s.Objects {
		if named[o.Parent] || o.isNamed(patterns) {
			named[o.ID] = true
		}
	}
	for _, o := range s.Objects {
		if o.Kind == OwnedBy && slices.ContainsFunc(o.Needs, func(id ID) bool { return named[id] }) {
			named[o.Parent], named[o.ID] = true, true
		}
	}
	return named
}

// tiedTo returns the objects that stay besides the named ones.
func (s *Snapshot) tiedTo(named map[ID]bool) map[ID]bool {
	if s.read == nil {
		return nil
	}
	tied := map[ID]bool{}
	var tie func(ids ...ID)
	tie = func(ids ...ID) {
		for _, id := range ids {
			if !named[id] && !tied[id] {
				tied[id] = true
				tie(s.read.ties[id]...)
			}
		}
	}
	tie(s.read.ties[ID{}]...)
	for id := range named {
		tie(s.read.ties[id]...)
	}
	// Children stay with their parent, and have dependents of their own.
	for before := 0; before < len(tied); {
		before = len(tied)
		for _, o := range s.Objects {
			if tied[o.Parent] {
				tie(o.ID)
			}
		}
	}
	return tied
}

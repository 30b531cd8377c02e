package ddl

import (
	"slices"

	"healer/internal/data/migration/catalog"
)

// unit groups what has one name in the four snapshots: an object in a schema together with its parts (columns, indexes and so
// on), or a top-level object alone.
type unit struct {
	// versions are the unit's objects in the origin's base and current schema, then in the target's base and current schema.
	versions [4][]*catalog.Object
	// needs are the units that this one depends on, and users those that depend on it. referrers only have a foreign key to it; a
	// change does not propagate through those.
	needs, users, referrers []*unit
	// twice is set if a snapshot has two objects with this name.
	twice          bool
	affected, kept bool
}

// unchanged reports whether neither node has changed the unit, and both have the same definition.
func (u *unit) unchanged() bool {
	was, want, had, have := u.versions[0], u.versions[1], u.versions[2], u.versions[3]
	return !u.twice && slices.EqualFunc(was, want, (*catalog.Object).Equal) && slices.EqualFunc(had, have, (*catalog.Object).Equal) &&
		slices.EqualFunc(want, have, func(a, b *catalog.Object) bool {
			return a.Kind == b.Kind && a.Name == b.Name && sameWords(a, b, false)
		})
}

// affect keeps a unit that may need a change, and the dependent units that may have to be dropped and recreated for it.
func (u *unit) affect() {
	if u.affected {
		return
	}
	u.affected = true
	u.keep()
	for _, other := range u.users {
		other.affect()
	}
	for _, other := range u.referrers {
		other.keep()
	}
}

func (u *unit) keep() {
	if u.kept {
		return
	}
	u.kept = true
	for _, other := range u.needs {
		other.keep()
	}
}

// narrow removes from two sides everything that a plan in either direction would neither change nor look at, so that planning
// stays cheap in a large schema. It also returns the objects that it removed from each side's current schema.
func narrow(a, b Side) (narrowA, narrowB Side, restA, restB []*catalog.Object) {
	if a.Was.Database != a.Now.Database || b.Was.Database != b.Now.Database {
		return a, b, nil, nil
	}
	schemas := [4]*catalog.Snapshot{a.Was, a.Now, b.Was, b.Now}
	all, spans := unitsOf(schemas)
	relate(spans[0], spans[1])
	relate(spans[2], spans[3])
	for _, u := range all {
		if !u.unchanged() {
			u.affect()
		} else if kind := u.versions[0][0].Kind; kind == catalog.Enum || kind == catalog.Domain {
			u.keep() // a new sequence may have the same name
		}
	}
	var kept, rest [4][]*catalog.Object
	for i, s := range schemas {
		for _, span := range spans[i] {
			if span.unit.kept {
				kept[i] = append(kept[i], span.objects...)
			} else if i%2 == 1 {
				rest[i] = append(rest[i], span.objects...)
			}
		}
		schemas[i] = &catalog.Snapshot{
			Database: s.Database, Major: s.Major, DefaultGrantees: s.DefaultGrantees, Tied: s.Tied, Objects: kept[i],
		}
	}
	return Side{schemas[0], schemas[1], a.Leads}, Side{schemas[2], schemas[3], b.Leads}, rest[1], rest[3]
}

// span is a unit's part of one snapshot.
type span struct {
	unit    *unit
	objects []*catalog.Object
}

func unitsOf(schemas [4]*catalog.Snapshot) (all map[label[string]]*unit, spans [4][]span) {
	all = map[label[string]]*unit{}
	for i, s := range schemas {
		for rest := s.Objects; len(rest) > 0; {
			n, l := 1, labelOf("", rest[0])
			for n < len(rest) && rest[n].Up != nil && rest[n].Up.Kind != catalog.Schema {
				n++
			}
			if rest[0].Up != nil {
				l.parent = rest[0].Up.Name
			}
			u := all[l]
			if u == nil {
				u = &unit{}
				all[l] = u
			}
			u.twice = u.twice || u.versions[i] != nil
			u.versions[i], spans[i], rest = rest[:n], append(spans[i], span{u, rest[:n]}), rest[n:]
		}
	}
	return all, spans
}

// relate links the units according to the dependencies between one node's objects, in its base and now.
func relate(before, now []span) {
	key := func(id catalog.ID) uint64 { return uint64(id.Class)<<32 | uint64(id.OID) } // a column counts as its table
	spans := slices.Concat(before, now)
	home := make(map[uint64]span, 2*len(now))
	for _, s := range spans {
		for _, o := range s.objects {
			home[key(o.ID)] = s
		}
	}
	for _, s := range spans {
		need := func(o *catalog.Object, id catalog.ID) {
			other := home[key(id)]
			if other.unit == nil || other.unit == s.unit {
				return
			}
			s.unit.needs = append(s.unit.needs, other.unit)
			switch {
			case o.Kind != catalog.Constraint || o.Facts[catalog.Variety] != "f":
				other.unit.users = append(other.unit.users, s.unit)
			case other.objects[0].Has(catalog.Partitioned): // the foreign key affects how a partition is dropped
				other.unit.needs = append(other.unit.needs, s.unit)
			default:
				other.unit.referrers = append(other.unit.referrers, s.unit)
			}
		}
		need(s.objects[0], s.objects[0].Parent)
		for _, o := range s.objects {
			for _, id := range o.Needs {
				need(o, id)
			}
		}
	}
}

package catalog

import (
	"cmp"
	"slices"

	"healer/internal/sql/db"
)

// The OIDs of system catalogs, which are the same on every server.
const (
	classOfTypes     = 1247
	classOfRelations = 1259
	classOfSequences = 2224
	classOfDefaults  = 2604
	classOfRules     = 2618
)

type dependency struct {
	of, on ID
	how    byte
}

// graph is the content of pg_depend. It includes entries that are not represented as an Object.
type graph struct {
	objects map[ID]*Object
	// partOf maps such an entry to what it belongs to: an array type to its element type, a row type to its table, a view's rule
	// to the view, an index to its constraint, an extension member to the extension.
	partOf       map[ID]ID
	dependencies []dependency
}

func (p *parser) graph(s *Snapshot, rows db.Rows) graph {
	g := graph{objects: make(map[ID]*Object, len(s.Objects)), partOf: make(map[ID]ID, len(rows)/2)}
	for _, o := range s.Objects {
		g.objects[o.ID] = o
	}
	for _, r := range rows {
		d := dependency{of: p.id(r), on: p.id(r[3:]), how: r[6][0]}
		if d.how == 'i' || d.how == 'e' {
			g.partOf[d.of] = d.on
		} else {
			g.dependencies = append(g.dependencies, d)
		}
	}
	return g
}

// object returns the Object with that ID, or the one that the ID is a part of; nil if there is none.
func (g graph) object(id ID) *Object {
	const deepest = 8
	for range deepest {
		if o := g.objects[id]; o != nil {
			return o
		}
		if id.Sub != 0 {
			id.Sub = 0
		} else {
			id = g.partOf[id]
		}
	}
	return nil
}

func (g graph) addNeeds() {
	for _, o := range g.objects {
		var parent *Object
		if o.Kind == Attachment {
			parent = g.object(o.attachedTo)
		}
		o.Needs = nil
		if parent != nil {
			o.Needs = []ID{parent.ID}
		}
	}
	for _, d := range g.dependencies {
		of, on := g.dependent(d), g.object(d.on)
		if of != nil && on != nil && of != on && on != of.Up && !slices.Contains(of.Needs, on.ID) {
			of.Needs = append(of.Needs, on.ID)
		}
	}
	for _, o := range g.objects {
		slices.SortFunc(o.Needs, func(a, b ID) int {
			return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(a.OID, b.OID), cmp.Compare(a.Sub, b.Sub))
		})
	}
}

// dependent returns the Object whose definition causes the dependency; nil if there is none.
func (g graph) dependent(d dependency) *Object {
	o := g.objects[d.of]
	switch {
	case o == nil && slices.Contains([]uint32{classOfRelations, classOfDefaults, classOfRules}, d.of.Class):
		o = g.object(d.of)
		if o != nil && (o.Kind == Extension || o.Kind == Table) {
			return nil
		}
	case o != nil && o.Kind == Sequence && d.how == 'a':
		return g.objects[ID{Class: classOfSequences, OID: d.of.OID}]
	case o != nil && o.Kind == Table && d.on.Class == classOfRelations:
		return nil // the dependency belongs to the table's Attachment
	}
	return o
}

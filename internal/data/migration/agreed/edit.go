package agreed

import (
	"slices"

	"healer/internal/data/migration/catalog"
)

// ground is a schema that the file has in full. The bases of its database are stored as edits of it, so that the cost of
// saving them is that of the change.
type ground struct {
	schema *catalog.Snapshot
	packed []byte
	// places has the index of each object.
	places map[catalog.ID]int
}

// edit makes a schema of a ground.
type edit struct {
	// Schema has no objects.
	Schema *catalog.Snapshot `json:"schema"`
	Pieces []piece           `json:"pieces"`
}

// piece is an Object, or else those of the ground in the range From:To.
type piece struct {
	Object *catalog.Object `json:"object,omitempty"`
	From   int             `json:"from,omitempty"`
	To     int             `json:"to,omitempty"`
}

// objectsPerPiece is how many objects a schema must have for each piece of its edit, or it gets a new ground.
const objectsPerPiece = 20

// fitting returns a ground for a schema: g, which may be nil, if little has changed since.
func (g *ground) fitting(s *catalog.Snapshot) (*ground, error) {
	if g != nil && len(g.editFor(s).Pieces) <= 1+len(s.Objects)/objectsPerPiece {
		return g, nil
	}
	places := make(map[catalog.ID]int, len(s.Objects))
	for i, o := range s.Objects {
		places[o.ID] = i
	}
	packed, err := pack(s)
	return &ground{schema: s, packed: packed, places: places}, err
}

func (g *ground) editFor(s *catalog.Snapshot) *edit {
	e := &edit{Schema: s.With(nil)}
	for _, o := range s.Objects {
		i, known := g.places[o.ID]
		switch last := len(e.Pieces) - 1; {
		case !known || !g.schema.Objects[i].Equal(o):
			e.Pieces = append(e.Pieces, piece{Object: o})
		case last >= 0 && e.Pieces[last].Object == nil && e.Pieces[last].To == i:
			e.Pieces[last].To++
		default:
			e.Pieces = append(e.Pieces, piece{From: i, To: i + 1})
		}
	}
	return e
}

// apply returns nil if the edit is not one of that ground.
func (e *edit) apply(ground *catalog.Snapshot) *catalog.Snapshot {
	if e == nil || ground == nil {
		return ground
	}
	if e.Schema == nil || slices.ContainsFunc(e.Pieces, func(p piece) bool { return p.From < 0 || p.From > p.To || p.To > len(ground.Objects) }) {
		return nil
	}
	var objects []*catalog.Object
	for _, p := range e.Pieces {
		if objects = append(objects, ground.Objects[p.From:p.To]...); p.Object != nil {
			objects = append(objects, p.Object)
		}
	}
	return e.Schema.With(objects)
}

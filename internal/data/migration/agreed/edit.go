package agreed

import (
	"slices"

	"healer/internal/data/migration/catalog"
)

// fullSnapshot is a schema that the file stores in full. All bases of the same database are stored as deltas from it, so the cost
// of saving them is proportional to the change.
type ground struct {
	schema *catalog.Snapshot
	packed []byte
	// indexOf has each object's index in schema.Objects.
	places map[catalog.ID]int
}

// delta holds the differences between a schema and a fullSnapshot.
type edit struct {
	// Schema has the snapshot's own fields, without any objects.
	Schema *catalog.Snapshot `json:"schema"`
	Pieces []piece           `json:"pieces"`
}

// segment is either one Object, or the objects in the range From:To of the fullSnapshot.
type piece struct {
	Object *catalog.Object `json:"object,omitempty"`
	From   int             `json:"from,omitempty"`
	To     int             `json:"to,omitempty"`
}

// objectsPerSegment limits the size of a delta. If it has more than one segment for this many objects, the schema is stored in
// full again.
const objectsPerPiece = 20

// reuseOrReplace returns g if s differs little from it, and otherwise a new fullSnapshot of s. g may be nil.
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

// apply reconstructs the schema. It returns nil if the delta does not fit the given snapshot.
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

package agreed

import (
	"slices"

	"healer/internal/data/migration/catalog"
)

// fullSnapshot is a schema that the file stores in full. All bases of the same database are stored as deltas from it, so the cost
// of saving them is proportional to the change.
type fullSnapshot struct {
	schema *catalog.Snapshot
	packed []byte
	// indexOf has each object's index in schema.Objects.
	indexOf map[catalog.ID]int
}

// delta holds the differences between a schema and a fullSnapshot.
type delta struct {
	// Schema has the snapshot's own fields, without any objects.
	Schema   *catalog.Snapshot `json:"schema"`
	Segments []segment         `json:"pieces"`
}

// segment is either one Object, or the objects in the range From:To of the fullSnapshot.
type segment struct {
	Object *catalog.Object `json:"object,omitempty"`
	From   int             `json:"from,omitempty"`
	To     int             `json:"to,omitempty"`
}

// objectsPerSegment limits the size of a delta. If it has more than one segment for this many objects, the schema is stored in
// full again.
const objectsPerSegment = 20

// reuseOrReplace returns g if s differs little from it, and otherwise a new fullSnapshot of s. g may be nil.
func (g *fullSnapshot) reuseOrReplace(s *catalog.Snapshot) (*fullSnapshot, error) {
	if g != nil && len(g.deltaFor(s).Segments) <= 1+len(s.Objects)/objectsPerSegment {
		return g, nil
	}
	indexOf := make(map[catalog.ID]int, len(s.Objects))
	for i, o := range s.Objects {
		indexOf[o.ID] = i
	}
	packed, err := pack(s)
	return &fullSnapshot{schema: s, packed: packed, indexOf: indexOf}, err
}

func (g *fullSnapshot) deltaFor(s *catalog.Snapshot) *delta {
	e := &delta{Schema: s.With(nil)}
	for _, o := range s.Objects {
		i, known := g.indexOf[o.ID]
		switch last := len(e.Segments) - 1; {
		case !known || !g.schema.Objects[i].Equal(o):
			e.Segments = append(e.Segments, segment{Object: o})
		case last >= 0 && e.Segments[last].Object == nil && e.Segments[last].To == i:
			e.Segments[last].To++
		default:
			e.Segments = append(e.Segments, segment{From: i, To: i + 1})
		}
	}
	return e
}

// apply reconstructs the schema. It returns nil if the delta does not fit the given snapshot.
func (e *delta) apply(full *catalog.Snapshot) *catalog.Snapshot {
	if e == nil || full == nil {
		return full
	}
	if e.Schema == nil || slices.ContainsFunc(e.Segments, func(p segment) bool { return p.From < 0 || p.From > p.To || p.To > len(full.Objects) }) {
		return nil
	}
	var objects []*catalog.Object
	for _, p := range e.Segments {
		objects = append(objects, full.Objects[p.From:p.To]...)
		if p.Object != nil {
			objects = append(objects, p.Object)
		}
	}
	return e.Schema.With(objects)
}

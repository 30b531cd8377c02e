package sequences

import (
	"context"
	"fmt"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// widestRange limits the width of a node's range, so that all values stay below 2^53 and JavaScript can represent them exactly.
const widestRange = 1 << 46

// Shared is a sequence that was created on one node and is about to be created on the other nodes.
type Shared struct {
	q sequence
	// places is the number of residue classes or ranges into which the values are divided, and so the most nodes that can have
	// one.
	places int64
}

// ReadShared reads a new sequence from the server on which it was created. nodes is the number of nodes in the mesh.
func ReadShared(ctx context.Context, s *postgres.Server, name topology.TableName, nodes int) (Shared, error) {
	out := Shared{places: PlacesFor(nodes)}
	err := s.JSON(ctx, &out.q, `SELECT jsonb_build_object('start', seqstart, 'increment', seqincrement, 'min', seqmin, 'max', seqmax)
		FROM pg_sequence WHERE seqrelid = $1::text::regclass`, schema.QuoteTable(name))
	out.q.TableName = name
	if err != nil {
		return out, err
	}
	return out, readPositions(ctx, s, []*sequence{&out.q})
}

// PlacesFor returns the number of residue classes to use for this many nodes: the smallest power of ten, from 10 up, that
// suffices.
func PlacesFor(nodes int) int64 {
	places := int64(10)
	for places < int64(nodes) {
		places *= 10
	}
	return places
}

// tooSmall reports whether the sequence has too few values to generate keys. It is then taken for a counter, and not divided
// among the nodes.
func (h Shared) tooSmall() bool {
	s := h.q.series()
	return s.left(s.first) < margin
}

// MakeRoom returns the statements that free residue classes for the other nodes, or nil if the sequence is to stay as it is. They
// are run in one transaction on the node that created the sequence. They raise the increment and then advance the sequence to the
// residue class of its START, while the lock taken by ALTER SEQUENCE blocks nextval.
//
// Only a sequence that counts by one is changed, because an application may itself use the values between larger increments.
func (h Shared) MakeRoom() []string {
	if h.q.series().step != 1 || h.tooSmall() {
		return nil
	}
	name, step := schema.QuoteTable(h.q.TableName), h.q.Increment*h.places
	return []string{
		fmt.Sprintf("ALTER SEQUENCE %s INCREMENT %d", name, step),
		fmt.Sprintf("SELECT setval(%s, v::bigint, is_called) FROM %s, LATERAL (SELECT last_value + mod(mod(%d - last_value::numeric, %d) + %[4]d, %[4]d)) next(v) WHERE v BETWEEN %d AND %d",
			postgres.Literal(name), name, h.q.Start, step, h.q.Min, h.q.Max),
	}
}

// Beside returns the statement that gives another node its own values of the sequence: a residue class if MakeRoom has freed one,
// otherwise a range. It also moves START into that class or range, for the sake of TRUNCATE ... RESTART IDENTITY.
//
// after is the other node's index in the configuration file minus the index of the node that the sequence was read from, and may
// be negative. A node gets the same class or range whichever node the sequence was read from.
func (h Shared) Beside(after int) string {
	s, places := h.q.series(), uint64(h.places)     //nolint:gosec // positive
	ahead := uint64(int64(after)+h.places) % places //nolint:gosec // positive
	next := s.next
	switch {
	case h.tooSmall():
	case s.step == places:
		next = add(next, min(ahead, distance(min(next, s.last), s.last)))
		s.start = add(s.start, min(ahead, distance(s.start, s.last)))
	default:
		width := min(distance(s.first, s.last)/places, widestRange)
		offset := distance(s.first, s.start)
		all := width * places
		s.start = add(s.first, offset/all*all+(offset%all+ahead*width)%all)
		next = s.start
	}
	return fmt.Sprintf("ALTER SEQUENCE IF EXISTS %s INCREMENT %d START %d RESTART %d", schema.QuoteTable(h.q.TableName), h.q.Increment, h.q.turn(s.start), h.q.turn(min(next, s.last)))
}

// Alike returns the statement that makes another node's copy of the sequence continue with the same next value.
func (h Shared) Alike() string {
	s := h.q.series()
	return fmt.Sprintf("ALTER SEQUENCE IF EXISTS %s RESTART %d", schema.QuoteTable(h.q.TableName), h.q.turn(min(s.next, s.last)))
}

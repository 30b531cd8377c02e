package sequences

import (
	"context"
	"fmt"

	"healer/internal/data/server/schema"
	"healer/postgres"
	"healer/topology"
)

// widestRange keeps the numbers of all ranges below 2^53, which JavaScript still counts exactly.
const widestRange = 1 << 46

// Shared is a sequence that was made on one node, and that the others are about to get.
type Shared struct {
	q sequence
	// places is how many nodes can have numbers of their own.
	places int64
}

// ReadShared reads such a sequence, for a mesh of so many nodes.
func ReadShared(ctx context.Context, s *postgres.Server, name topology.TableName, nodes int) (Shared, error) {
	out := Shared{places: PlacesFor(nodes)}
	err := s.JSON(ctx, &out.q, `SELECT jsonb_build_object('start', seqstart, 'increment', seqincrement, 'min', seqmin, 'max', seqmax)
		FROM pg_sequence WHERE seqrelid = $1::text::regclass`, schema.QuoteTable(name))
	if out.q.TableName = name; err != nil {
		return out, err
	}
	return out, readPositions(ctx, s, []*sequence{&out.q})
}

// PlacesFor is the power of ten that leaves room for so many nodes.
func PlacesFor(nodes int) int64 {
	places := int64(10)
	for places < int64(nodes) {
		places *= 10
	}
	return places
}

// tooSmall reports whether it has too few numbers to make keys. Such a counter is left as it is.
func (h Shared) tooSmall() bool {
	s := h.q.series()
	return s.left(s.first) < margin
}

// MakeRoom is the transaction by which the node that has the sequence leaves numbers to the others; empty if it need
// not. Only a sequence that counts by one is changed: an application may use the numbers between larger steps. It moves
// on to the residue class of its START, while ALTER SEQUENCE keeps nextval waiting.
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

// Beside is the statement that gives the sequence numbers of its own on the node that comes so many places after this
// one in the cluster's file, or before it. The result is the same whichever node it is derived from. The node gets a
// residue class if MakeRoom has left one, else a range. Its START is there too, for TRUNCATE ... RESTART IDENTITY.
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

// Alike is the statement that lets another node go on with the same numbers.
func (h Shared) Alike() string {
	s := h.q.series()
	return fmt.Sprintf("ALTER SEQUENCE IF EXISTS %s RESTART %d", schema.QuoteTable(h.q.TableName), h.q.turn(min(s.next, s.last)))
}

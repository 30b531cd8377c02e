package sequences

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// Kept says how a node keeps numbers of its own when its sequences are made again from another node's schema.
type Kept struct {
	// SQL must be run on the node in the transaction that replaces the sequences, because nothing else remembers their values.
	SQL []string
	// Guessed are the sequences that fill no column and that the node does not have now. Nothing shows which numbers it has given.
	Guessed []string
}

// Keep lets each sequence of the source go on where the node's sequence of that name is now, in the same residue class or range.
// One that the node lacks, or that has another increment or type there, is divided like a new one; after and nodes are as for
// Shared.Beside and ReadShared. It changes nothing.
func Keep(ctx context.Context, node, source *postgres.Server, after, nodes int) (out Kept, _ error) {
	own, err := readAll(ctx, node)
	if err != nil {
		return out, err
	}
	theirs, err := readAll(ctx, source)
	if err != nil {
		return out, err
	}
	for _, name := range slices.SortedFunc(maps.Keys(theirs), topology.TableName.Compare) {
		q, was := theirs[name], own[name]
		if was != nil && was.Increment == q.Increment && was.Bytes == q.Bytes {
			out.SQL = append(out.SQL, was.resume())
			continue
		}
		out.SQL = append(out.SQL, Shared{q: *q, places: PlacesFor(nodes)}.Beside(after))
		if len(q.Columns) == 0 {
			out.Guessed = append(out.Guessed, q.String())
		}
	}
	return out, nil
}

// resume returns the statement that gives a new sequence of the same name the bounds and the next value of this one.
func (q *sequence) resume() string {
	next := q.Next
	if q.Cycle && (next < q.Min || next > q.Max) {
		next = q.turn(q.series().first)
	}
	return fmt.Sprintf("ALTER SEQUENCE %s MINVALUE %d MAXVALUE %d START %d RESTART %d",
		schema.QuoteTable(q.TableName), q.Min, q.Max, q.Start, min(max(next, q.Min), q.Max))
}

// alterableSQL selects the sequences that a dump makes again, and that Healer's role can alter.
const alterableSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', nspname, 'name', relname)), '[]')
	FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'S' AND pg_has_role(relowner, 'USAGE') AND ` + ofApplication + `
		AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')`

// readAll reads these sequences with their values, whether or not they fill a column.
func readAll(ctx context.Context, s *postgres.Server) (catalog, error) {
	var names []topology.TableName
	var all []*sequence
	if err := s.JSON(ctx, &names, alterableSQL); err != nil {
		return nil, err
	}
	if err := s.JSON(ctx, &all, catalogSQL); err != nil {
		return nil, err
	}
	byName, out := catalog{}, catalog{}
	for _, q := range all {
		byName[q.TableName] = q
	}
	for _, name := range names {
		if q := byName[name]; q != nil && q.Readable {
			out[name] = q
		}
	}
	return out, readPositions(ctx, s, slices.Collect(maps.Values(out)))
}

package sequences

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// sequence is a sequence on one node.
type sequence struct {
	topology.TableName
	Start, Increment, Min, Max int64
	// Bytes is the size of its data type.
	Bytes int
	Cycle bool
	// Readable and Writable are the privileges of Role.
	Readable, Writable bool
	Role               string
	Columns            []column
	position
}

// position holds the value that a sequence issues next. Called is its is_called: false if it has issued no value since it was
// created or restarted.
type position struct {
	Next   int64
	Called bool
}

// column is a column that owns a sequence or uses it in its default. Partitions are represented by their root table.
type column struct {
	Table topology.TableName
	Name  string
	// Family lists the table and its partitions.
	Family []topology.TableName
	// Plain is set if the column stores the sequence's values unchanged, unlike one with the default 'INV-' || nextval(...).
	Plain, Indexed bool
	// Max is the greatest value that the column's type can hold, capped at the maximum of bigint.
	Max int64
}

// ofApplication is an SQL condition that excludes temporary relations, and the sequences in which Healer's event
// triggers and pg_repack keep per-node state.
const ofApplication = `relpersistence <> 't' AND nspname <> '` + schema.JournalSchema + `'
	AND relnamespace NOT IN ` + schema.RepackSchema

// catalogSQL selects every sequence with the columns that it fills. These are found in pg_depend: serial and identity columns own
// their sequence, and the default of a column or domain depends on the sequence that it calls.
//
// The number of integer digits of a numeric is its precision minus its scale; for the encoding, see make_numeric_typmod in
// src/backend/utils/adt/numeric.c.
const catalogSQL = `WITH uses AS (
		SELECT objid AS seq, refobjid AS rel, refobjsubid AS att FROM pg_depend JOIN pg_sequence ON seqrelid = objid
		WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND deptype IN ('a', 'i') AND refobjsubid > 0
		UNION SELECT refobjid, adrelid, adnum FROM pg_depend JOIN pg_sequence ON seqrelid = refobjid JOIN pg_attrdef f ON f.oid = objid
		WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass
		UNION SELECT refobjid, attrelid, attnum FROM pg_depend JOIN pg_sequence ON seqrelid = refobjid JOIN pg_attribute ON atttypid = objid
		WHERE classid = 'pg_type'::regclass AND refclassid = 'pg_class'::regclass AND NOT atthasdef
	), roots AS (
		SELECT seq, coalesce(pg_partition_root(rel)::oid, rel) AS root, a.attname,
			bool_and(coalesce(nullif(y.typbasetype, 0), y.oid) = ANY ('{int2,int4,int8,numeric}'::regtype[])
				AND coalesce(coalesce(pg_get_expr(f.adbin, 0), y.typdefault) ~ '^[(]?nextval[(]''([^'']|'''')*''::regclass[)]([)]::[^ ]+)?$', true)) AS plain,
			bool_or(EXISTS (SELECT FROM pg_index i WHERE indrelid = rel AND indkey[0] = att AND indisvalid AND indpred IS NULL
				AND pg_index_column_has_property(indexrelid, 1, 'orderable'))) AS indexed,
			min(CASE coalesce(nullif(y.typbasetype, 0), y.oid)::regtype WHEN 'int2'::regtype THEN 32767 WHEN 'int4'::regtype THEN 2147483647
				ELSE coalesce(10::numeric ^ CASE WHEN digits BETWEEN 1 AND 18 THEN digits END - 1, 9223372036854775807) END::bigint) AS max
		FROM uses JOIN pg_attribute a ON a.attrelid = rel AND a.attnum = att AND a.attgenerated = '' JOIN pg_type y ON y.oid = a.atttypid
		LEFT JOIN pg_attrdef f ON f.adrelid = rel AND f.adnum = att,
		LATERAL (SELECT (m >> 16) - ((m & 2047 # 1024) - 1024) FROM nullif(greatest(a.atttypmod, y.typtypmod) - 4, -5) m) p(digits)
		GROUP BY 1, 2, 3
	), names AS NOT MATERIALIZED (
		SELECT c.oid, c.relnamespace, jsonb_build_object('schema', n.nspname, 'name', c.relname) AS name
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE ` + ofApplication + `
	), columns AS MATERIALIZED (
		SELECT seq, jsonb_agg(jsonb_build_object('table', t.name, 'name', attname, 'plain', plain, 'indexed', indexed, 'max', max, 'family',
			(WITH RECURSIVE tree AS (SELECT root AS rel UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = rel)
				SELECT jsonb_agg((SELECT name FROM names WHERE oid = rel)) FROM tree)) ORDER BY t.name, attname) AS list
		FROM roots JOIN names t ON t.oid = root GROUP BY seq)
	SELECT coalesce(jsonb_agg(q.name || jsonb_build_object('start', seqstart, 'increment', seqincrement, 'min', seqmin, 'max', seqmax,
		'cycle', seqcycle, 'bytes', (SELECT typlen FROM pg_type WHERE oid = seqtypid),
		'readable', has_schema_privilege(q.relnamespace, 'USAGE') AND has_sequence_privilege(seqrelid, 'SELECT'),
		'writable', has_sequence_privilege(seqrelid, 'UPDATE'), 'role', current_user, 'columns', list)), '[]')
	FROM pg_sequence JOIN names q ON q.oid = seqrelid LEFT JOIN columns ON seq = seqrelid`

// catalog has the sequences of a node by name.
type catalog map[topology.TableName]*sequence

// readCatalog reads a node's sequences, each with the columns that it fills in the given tables. It reads the current value only
// of sequences that fill at least one of those columns.
func readCatalog(ctx context.Context, s *postgres.Server, tables []topology.TableName) (catalog, error) {
	var all []*sequence
	if err := s.JSON(ctx, &all, catalogSQL); err != nil {
		return nil, err
	}
	replicated, out := map[topology.TableName]bool{}, catalog{}
	for _, t := range tables {
		replicated[t] = true
	}
	for _, q := range all {
		q.Columns = slices.DeleteFunc(q.Columns, func(c column) bool {
			return !slices.ContainsFunc(c.Family, func(t topology.TableName) bool { return replicated[t] })
		})
		out[q.TableName] = q
	}
	return out, readPositions(ctx, s, slices.DeleteFunc(all, func(q *sequence) bool { return !q.Readable || len(q.Columns) == 0 }))
}

func readPositions(ctx context.Context, s *postgres.Server, all []*sequence) error {
	const mostArguments = 100 // PostgreSQL's limit for a function call
	for some := range slices.Chunk(all, mostArguments) {
		parts := make([]string, len(some))
		for i, q := range some {
			parts[i] = fmt.Sprintf(`(SELECT jsonb_build_object('called', is_called, 'next', least(greatest(%s, %d), %d)) FROM %s)`,
				q.nextSQL(), int64(math.MinInt64), int64(math.MaxInt64), schema.QuoteTable(q.TableName))
		}
		var got []position
		if err := s.JSON(ctx, &got, "SELECT jsonb_build_array("+strings.Join(parts, ", ")+")"); err != nil {
			return err
		}
		for i, q := range some {
			q.position = got[i]
		}
	}
	return nil
}

// nextSQL returns an SQL expression for the next value, for use in a SELECT from the sequence.
func (q *sequence) nextSQL() string {
	return fmt.Sprintf("(last_value::numeric + CASE WHEN is_called THEN %d ELSE 0 END)", q.Increment)
}

// turn converts between a sequence's values and those of its series, which always ascends. For a descending sequence it takes the
// bitwise complement, which is its own inverse and, unlike negation, cannot overflow.
func (q *sequence) turn(v int64) int64 {
	if q.Increment < 0 {
		return ^v
	}
	return v
}

func (q *sequence) turnSpan(s span) span {
	a, b := q.turn(s.from), q.turn(s.to)
	return span{min(a, b), max(a, b)}
}

func (q *sequence) series() series {
	all := q.turnSpan(span{q.Min, q.Max})
	return series{
		first: all.from, start: q.turn(q.Start), next: q.turn(q.Next), last: all.to,
		step: distance(min(0, q.Increment), max(0, q.Increment)),
	}
}

// limit returns the last value that fits the data types of the sequence and of its columns, as a series value (see turn).
func (q *sequence) limit() int64 {
	limit := int64(math.MaxInt64 >> (64 - 8*q.Bytes))
	for _, c := range q.Columns {
		if c.Plain && c.Max < limit {
			limit = max(q.turn(c.Max), q.turn(-c.Max))
		}
	}
	return limit
}

// usable returns the sequence's series, cut off at the last value that its columns can hold.
func (q *sequence) usable() series {
	s := q.series()
	s.last = min(s.last, q.limit())
	return s
}

// plain reports whether a replicated column stores the sequence's values unchanged.
func (q *sequence) plain() bool {
	return slices.ContainsFunc(q.Columns, func(c column) bool { return c.Plain })
}

// grant is the statement that lets the role read and set the sequence.
func (q *sequence) grant() string {
	return fmt.Sprintf("GRANT USAGE ON SCHEMA %[1]s TO %[3]s; GRANT SELECT, UPDATE ON SEQUENCE %[2]s TO %[3]s",
		postgres.Ident(q.Schema), schema.QuoteTable(q.TableName), postgres.Ident(q.Role))
}

package sequences

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"healer/internal/sql/schema"
	"healer/postgres"
)

const (
	// parts is the number of pieces into which a span is cut to find its gaps.
	parts = 256
	// sampled is how many of a column's lowest values, and how many of its highest, are read to see which residue classes are in
	// use.
	sampled = 10_000
)

// values reads which values of a sequence are in use in its columns. Arguments and results are series values (see sequence.turn).
// If a column is indexed, the queries take no longer on a larger table, except for that of endOfClass.
type values struct {
	of      *sequence
	holders []holder
}

// holder is a column, on one server, that stores a sequence's values.
type holder struct {
	server *postgres.Server
	column
}

// ask runs a query in which %[1]s is the column and %[2]s the table.
func (h holder) ask(ctx context.Context, into any, format string, args ...any) error {
	sql := fmt.Sprintf(format, "t."+postgres.Ident(h.Name), schema.QuoteTable(h.Table)+" t")
	if h.Indexed {
		return h.server.JSON(ctx, into, sql, args...)
	}
	return h.server.Slow(ctx, sql, args, into)
}

// probeSQL (for an indexed column) and scanSQL (for any other) return the least and the greatest value in each part of a span. $1
// and $2 are arrays of the parts' lower and upper bounds.
const (
	probeSQL = `SELECT coalesce(jsonb_agg(ARRAY[a, z]::bigint[]), '[]') FROM unnest($1::bigint[], $2::bigint[]) p(lo, hi),
		LATERAL (SELECT %[1]s AS a FROM %[2]s WHERE %[1]s BETWEEN p.lo AND p.hi ORDER BY 1 LIMIT 1) l,
		LATERAL (SELECT %[1]s AS z FROM %[2]s WHERE %[1]s BETWEEN p.lo AND p.hi ORDER BY 1 DESC LIMIT 1) g`
	scanSQL = `SELECT coalesce(jsonb_agg(ends), '[]') FROM (SELECT ARRAY[min(%[1]s), max(%[1]s)]::bigint[] AS ends FROM %[2]s
		WHERE %[1]s BETWEEN ($1::bigint[])[1] AND ($2::bigint[])[cardinality($2::bigint[])] GROUP BY width_bucket(%[1]s::bigint, $1::bigint[])) p`
)

// used cuts a span into n parts, and returns the lowest and highest value in use in each part, as sorted spans.
func (v values) used(ctx context.Context, in span, n uint64) ([]span, error) {
	if in.from > in.to {
		return nil, nil
	}
	begins, ends := cut(v.of.turnSpan(in), n)
	var out []span
	for _, h := range v.holders {
		sql := scanSQL
		if h.Indexed {
			sql = probeSQL
		}
		var got [][2]int64
		if err := h.ask(ctx, &got, sql, begins, ends); err != nil {
			return nil, err
		}
		for _, g := range got {
			out = append(out, v.of.turnSpan(span{g[0], g[1]}))
		}
	}
	return united(out), nil
}

// end returns the last value in use within a span; false if there is none.
func (v values) end(ctx context.Context, in span) (int64, bool, error) {
	used, err := v.used(ctx, in, 1)
	if len(used) == 0 {
		return 0, false, err
	}
	return used[len(used)-1].to, true, nil
}

// endOfClass is like end, but considers only the values in the series' residue class. It may be slow, because an index cannot
// skip the values of other classes.
func (v values) endOfClass(ctx context.Context, s series) (end int64, found bool, _ error) {
	in, order := v.of.turnSpan(span{s.first, s.last}), "DESC"
	if v.of.Increment < 0 {
		order = "ASC"
	}
	for _, h := range v.holders {
		var got []int64
		h.Indexed = false
		err := h.ask(ctx, &got, `SELECT coalesce(jsonb_agg(v::bigint), '[]') FROM (SELECT %[1]s FROM %[2]s WHERE %[1]s BETWEEN $1::bigint AND $2::bigint
			AND mod(%[1]s::numeric - $3::bigint, $4::bigint) = 0 ORDER BY 1 `+order+` LIMIT 1) s(v)`, in.from, in.to, v.of.turn(s.next), v.of.Increment)
		if err != nil {
			return 0, false, err
		}
		if len(got) > 0 && (!found || v.of.turn(got[0]) > end) {
			end, found = v.of.turn(got[0]), true
		}
	}
	return end, found, nil
}

// exceed reports whether any column has more than n distinct values within a span.
func (v values) exceed(ctx context.Context, in span, n int) (bool, error) {
	in = v.of.turnSpan(in)
	for _, h := range v.holders {
		var more bool
		err := h.ask(ctx, &more, `SELECT to_jsonb(EXISTS (SELECT DISTINCT %[1]s FROM %[2]s WHERE %[1]s BETWEEN $1::bigint AND $2::bigint ORDER BY 1 OFFSET $3))`,
			in.from, in.to, n)
		if err != nil || more {
			return more, err
		}
	}
	return false, nil
}

// sample returns the lowest and the highest values in use, up to sampled of each per column.
func (v values) sample(ctx context.Context) (out []int64, _ error) {
	const some = `SELECT %[1]s FROM %[2]s WHERE %[1]s BETWEEN $1::bigint AND $2::bigint ORDER BY 1`
	for _, h := range v.holders {
		var got []int64
		err := h.ask(ctx, &got, `SELECT coalesce(jsonb_agg(v::bigint), '[]') FROM ((`+some+` LIMIT $3) UNION (`+some+` DESC LIMIT $3)) s(v)`,
			v.of.Min, v.of.Max, sampled)
		if err != nil {
			return nil, err
		}
		for _, g := range got {
			out = append(out, v.of.turn(g))
		}
	}
	return out, nil
}

// cut divides a span into at most n equal parts, and returns their lower and upper bounds.
func cut(s span, n uint64) (begins, ends []int64) {
	width := distance(s.from, s.to) / n
	for distance(s.from, s.to) > width {
		begins, ends = append(begins, s.from), append(ends, add(s.from, width))
		s.from = add(s.from, width+1)
	}
	return append(begins, s.from), append(ends, s.to)
}

// united sorts spans, and joins those that overlap.
func united(spans []span) (out []span) {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	for _, s := range spans {
		if n := len(out); n > 0 && s.from <= out[n-1].to {
			out[n-1].to = max(out[n-1].to, s.to)
			continue
		}
		out = append(out, s)
	}
	return out
}

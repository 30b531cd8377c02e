package bykey

import (
	"context"
	"math"
	"slices"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// WithHashes returns a policy under which rows count as equal if their 64-bit hashes match, as in the comparison of a whole
// table. Such hashes take the servers half as long as digests.
func WithHashes(p Policy) Policy {
	p.hashes = true
	return p
}

// doubtful returns those of the rows that may differ. It compares one hash for each batch of a table's rows, which is far less to
// transfer than one version for each row.
func (v *Verifier) doubtful(ctx context.Context, all []*Suspect) (out []*Suspect, err error) {
	parts := v.parts(all)
	if err := v.readSums(ctx, parts); err != nil {
		return nil, err
	}
	for _, p := range parts {
		differs := p.differs()
		for _, s := range p.rows {
			if differs || s.doubts > 0 {
				out = append(out, s)
			}
		}
	}
	return out, nil
}

// doubtfulOf is like doubtful for the rows of sets, one for each of v.tables. It spares the equal rows their Suspects,
// which would be most of what the continuous comparison allocates.
func (v *Verifier) doubtfulOf(ctx context.Context, sets []RowSet) ([]RowSet, error) {
	parts := make([][]*part, len(sets))
	for i, set := range sets {
		if err := v.tables[i].checkKeys(set); err != nil {
			return nil, err
		}
		for keys := range slices.Chunk(set.Keys, v.Policy.Batch) {
			parts[i] = append(parts[i], &part{table: v.tables[i], keys: keys})
		}
	}
	if err := v.readSums(ctx, slices.Concat(parts...)); err != nil {
		return nil, err
	}
	out := make([]RowSet, len(sets))
	for i, set := range sets {
		for j, key := range set.Keys {
			doubted := v.tables[i].doubtsEqual() && set.mayBeCrossed(j)
			if !doubted && !parts[i][j/v.Policy.Batch].differs() {
				continue
			}
			out[i].Keys = append(out[i].Keys, key)
			if j < len(set.Wrote) {
				out[i].Wrote = append(out[i].Wrote, set.Wrote[j])
			}
		}
	}
	return out, nil
}

func (v *Verifier) readSums(ctx context.Context, parts []*part) error {
	for _, p := range parts {
		p.sums = make([]string, len(p.table.On))
		if v.Policy.hashes {
			p.hash = p.table.hashOfRow()
		}
	}
	return read(ctx, parts, reading.sum)
}

func (p *part) differs() bool {
	return slices.ContainsFunc(p.sums, func(sum string) bool { return sum != p.sums[0] })
}

// hashOfRow returns the SQL for a hash of the row t, or "" if equal hashes would not prove equal rows. If the servers merely
// hash differently, all rows come out as doubtful, which is safe.
func (t *Compared) hashOfRow() string {
	if t.Whole || t.On[0].reads != nil {
		return ""
	}
	const encoding = "server_encoding"
	oldest, tables := math.MaxInt, make([]*schema.Table, len(t.On))
	for i, r := range t.On {
		if r.Conn.ParameterStatus(encoding) != t.On[0].Conn.ParameterStatus(encoding) {
			return ""
		}
		oldest, tables[i] = min(oldest, db.Major(r.Conn)), r.Tab
	}
	// The hash is NULL if a column has just lost its NOT NULL. sum() would skip that row; a random value makes it doubtful.
	return "coalesce(" + schema.NewHasher(tables, t.Columns, oldest).Of(t.Columns, 0) + ", (random() * 1e15)::bigint)"
}

// listable reports whether the rows can be selected with a single list of key values, which is faster than a join. The key
// must be among the hashed columns, so that the hashes alone distinguish the rows.
func (t *Compared) listable() bool {
	return !slices.ContainsFunc(t.On, func(r *Replica) bool {
		c, _ := r.Tab.Column(r.Key[0].Name)
		return len(r.Key) > 1 || !slices.Contains(t.Columns, c.Name) ||
			!slices.Contains([]string{"int2", "int4", "int8", "uuid", "text", "varchar"}, c.BuiltinType)
	})
}

// sum returns the query for one hash that covers which of the rows exist, and their values.
func (r reading) sum() query {
	q := query{table: r.Tab}
	switch {
	case r.hash != "" && r.table.listable():
		q.Statement = db.Statement{SQL: "SELECT sum(" + r.hash + ") FROM " + schema.AmongKeys(r.Tab, r.Key[0]), Params: schema.KeyArrays(r.keys)}
	case r.hash != "":
		q.Statement = r.fromKeys("sum(hashint8extended(k.i, " + r.hash + "))")
	default:
		q = r.sumOfDigests()
	}
	q.take = func(got db.Rows) error {
		r.sums[r.at] = string(got[0][0])
		return nil
	}
	return q
}

func (r reading) sumOfDigests() query {
	q := query{Statement: r.fromKeys("k.i, " + r.digest()), table: r.Tab}
	if r.table.Whole {
		q = r.copies("SELECT k.i, count(*)"+r.joinCopies()+" GROUP BY k.i", r.keys, nil)
	}
	q.SQL = "SELECT sha256(convert_to(string_agg(q.i || ':' || q.digest, ',' ORDER BY q.i), 'SQL_ASCII')) FROM (" + q.SQL + ") AS q(i, digest)"
	return q
}

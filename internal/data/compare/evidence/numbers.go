package evidence

import (
	"cmp"
	"math/big"
	"slices"
	"strconv"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// sequencesSQL selects the sequences that have been used and that fill a column of the tables $1, or of their partition
// ancestors. A sequence fills a column if the column owns it, or if the default of the column or of its domain calls it. A
// sequence that the role may not read is assumed to be at its end.
const sequencesSQL = `SELECT * FROM (
	SELECT DISTINCT a.attname, s.seqrelid::regclass::text AS name, s.seqincrement, s.seqstart, s.seqmin, s.seqmax, s.seqcycle::int,
		CASE WHEN has_sequence_privilege(s.seqrelid, 'SELECT, USAGE') THEN pg_sequence_last_value(s.seqrelid)
			WHEN s.seqincrement > 0 THEN s.seqmax - mod(s.seqmax::numeric - s.seqstart, s.seqincrement)::bigint
			ELSE s.seqmin - mod(s.seqmin::numeric - s.seqstart, s.seqincrement)::bigint END AS last
	FROM unnest($1::oid[]) t(oid),
		LATERAL (SELECT t.oid UNION SELECT relid::oid FROM pg_partition_ancestors(t.oid)) r(oid),
		LATERAL (SELECT * FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped OFFSET 0) a,
		LATERAL (
			SELECT objid FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = r.oid AND refobjsubid = a.attnum
				AND classid = 'pg_class'::regclass AND deptype IN ('a', 'i')
			UNION ALL SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND classid = 'pg_attrdef'::regclass
				AND objid = (SELECT oid FROM pg_attrdef WHERE adrelid = r.oid AND adnum = a.attnum)
			UNION ALL SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND classid = 'pg_type'::regclass
				AND objid = a.atttypid AND NOT a.atthasdef
		) d(oid),
		LATERAL (SELECT * FROM pg_sequence WHERE seqrelid = d.oid OFFSET 0) s
	OFFSET 0
) q WHERE last IS NOT NULL ORDER BY name`

// sequence is a sequence that fills a column on one node. last is the last value that it has returned.
type sequence struct {
	column, name                     string
	increment, start, min, max, last int64
	cycles                           bool
}

func parseSequences(rows db.Rows) ([]sequence, error) {
	out := make([]sequence, len(rows))
	for i, row := range rows {
		var cycles int64
		q := &out[i]
		if err := db.Numbers(row[2:], &q.increment, &q.start, &q.min, &q.max, &cycles, &q.last); err != nil {
			return nil, err
		}
		q.column, q.name, q.cycles = string(row[0]), string(row[1]), cycles != 0
	}
	return out, nil
}

// passed reports whether n lies between the sequence's start and its last value. The start may since have been moved to the
// node's offset, so numbers less than one increment before it count too.
func (q sequence) passed(n int64) bool {
	from, to := q.start, q.last
	if q.increment < 0 {
		from, to = to, from
	}
	switch {
	case from <= to:
		before := new(big.Int).Sub(big.NewInt(q.start), big.NewInt(n))
		return from <= n && n <= to || before.Sign() == cmp.Compare(q.increment, 0) && before.CmpAbs(big.NewInt(q.increment)) < 0
	case q.cycles:
		return q.min <= n && n <= q.max
	case q.increment < 0: // it was restarted before its START
		return q.last <= n && n <= q.max
	default:
		return q.min <= n && n <= q.last
	}
}

// inSeries reports whether n is a whole number of increments away from the sequence's last value.
func (q sequence) inSeries(n int64) bool {
	d := new(big.Int).Sub(big.NewInt(q.last), big.NewInt(n))
	return d.Rem(d, big.NewInt(q.increment)).Sign() == 0
}

// noteSequence records in v which of the sequences has advanced past a number in the row's key.
func noteSequence(all []sequence, columns []schema.KeyColumn, key keyset.Key, v *conflict.Version) {
	for _, q := range all {
		at := slices.IndexFunc(columns, func(c schema.KeyColumn) bool { return c.Name == q.column })
		if at < 0 || at >= len(key) || v.InSeries {
			continue
		}
		if n, err := strconv.ParseInt(key[at], 10, 64); err == nil && q.passed(n) {
			v.Sequence, v.InSeries = q.name, q.inSeries(n)
		}
	}
}

package db

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/rescue/internal/touch"
)

// OtherRow is the row that already has a unique value.
type OtherRow struct {
	// Key is for messages, ID has the same values in the order of the key's columns; Xmin
	// is its version.
	Key  map[string]string
	ID   touch.Key
	By   touch.Stamp
	Xmin string
	// Relation is the table or partition that stores it.
	Relation uint32
	// Own is set when the refused transaction itself wrote the row.
	Own bool
	// Undated is set when nothing shows whether it was written before or after the refused row.
	Undated bool
}

// String describes the row for an operator.
func (r *OtherRow) String() string {
	parts := make([]string, 0, len(r.Key))
	for _, name := range slices.Sorted(maps.Keys(r.Key)) {
		parts = append(parts, name+"="+r.Key[name])
	}
	return "row (" + strings.Join(parts, ", ") + "), written by " + Written(r.By)
}

// Holder returns the row that already has the unique value, or the one that conflicts by
// an exclusion constraint; nil for other violations, or if the row is no longer found.
// The error's detail has the values, in any language: "Key (a, b)=(1, x) already
// exists.", and for an exclusion those of the existing row at the end.
func Holder(ctx context.Context, conn *pgconn.PgConn, authors map[uint32]string, key []KeyColumn, pg *pgconn.PgError) *OtherRow {
	values, ok := existingValues(pg)
	if !ok || len(key) == 0 {
		return nil
	}
	index, err := Query(ctx, conn, indexQuery, []byte(pg.SchemaName), []byte(pg.ConstraintName))
	if err != nil || len(index) == 0 {
		return nil
	}
	match := "(" + string(index[0][0]) + ") = $1"
	if len(index) > 1 {
		parts := make([]string, len(index))
		for i, r := range index {
			parts[i] = string(r[0])
		}
		match = "pg_catalog.concat_ws(', ', " + strings.Join(parts, ", ") + ") = $1"
	}
	names := make([]string, len(key))
	for i, k := range key {
		names[i] = "t." + QuoteIdent(k.Name)
	}
	// age() is at most 0 for rows that the current transaction wrote.
	got, err := Query(ctx, conn, "SELECT "+StampOf("t")+", t.xmin, pg_catalog.age(t.xmin) <= 0, t.tableoid, "+strings.Join(names, ", ")+
		" FROM "+QuoteIdent(pg.SchemaName)+"."+QuoteIdent(pg.TableName)+" AS t WHERE "+match+" AND ("+string(index[0][1])+") LIMIT 1",
		[]byte(values))
	var relation int64
	if err != nil || len(got) == 0 || Numbers(got[0][3:], &relation) != nil {
		return nil
	}
	found := make(touch.Key, len(key))
	for i := range key {
		found[i] = string(got[0][i+4])
	}
	return &OtherRow{
		Key: NamedKey(key, found, false), ID: found, By: ParseStamp(string(got[0][0]), authors),
		Xmin: string(got[0][1]), Own: IsTrue(got[0][2]), Relation: uint32(relation), //nolint:gosec // an oid
	}
}

// indexQuery selects the columns or expressions of a unique or exclusion index, and its
// predicate.
const indexQuery = `
SELECT pg_catalog.pg_get_indexdef(i.indexrelid, k.pos, true), coalesce(pg_catalog.pg_get_expr(i.indpred, i.indrelid, true), 'true')
FROM pg_catalog.pg_index i
JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
CROSS JOIN LATERAL pg_catalog.generate_series(1, i.indnkeyatts) AS k(pos)
WHERE n.nspname = $1 AND c.relname = $2 AND (i.indisunique OR i.indisexclusion)
ORDER BY k.pos`

// existingValues returns the values of the existing row in a violation's detail.
func existingValues(pg *pgconn.PgError) (string, bool) {
	_, values, ok := strings.Cut(pg.Detail, ")=(")
	switch pg.Code {
	case UniqueViolation:
	case exclusionViolation:
		at := strings.LastIndex(values, ")=(")
		if at < 0 {
			return "", false
		}
		values = values[at+len(")=("):]
	default:
		return "", false
	}
	end := strings.LastIndexByte(values, ')')
	if !ok || end < 0 {
		return "", false
	}
	return values[:end], true
}

// The codes of violations for which there is another row.
const (
	UniqueViolation    = "23505"
	exclusionViolation = "23P01"
)

// RefusedBy reports whether an error means that the survivor's table refuses a repair: by
// a constraint, or because it has no replica identity, which an update needs.
func RefusedBy(code string) bool { return strings.HasPrefix(code, "23") || code == "55000" }

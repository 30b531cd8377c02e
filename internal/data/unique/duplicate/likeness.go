package duplicate

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// Likeness decides whether two rows with the same unique value describe the same thing, created twice. They do if they differ
// only in timestamps and in a surrogate key.
type Likeness struct {
	// telling lists the columns in which the rows must be equal.
	telling []string
	// times lists the timestamp columns. Their values may differ, but not whether they are set, because that can be a state,
	// as with deleted_at.
	times []string
	// counted are the columns outside the key that a sequence fills.
	counted []string
}

const countedSQL = `SELECT a.attname FROM pg_catalog.pg_attribute a
WHERE a.attrelid = $1::regclass AND a.attnum > 0 AND NOT a.attisdropped AND (a.attidentity <> '' OR EXISTS (
	SELECT FROM pg_catalog.pg_attrdef d JOIN pg_catalog.pg_depend p ON p.classid = 'pg_catalog.pg_attrdef'::regclass AND p.objid = d.oid
	JOIN pg_catalog.pg_sequence s ON p.refclassid = 'pg_catalog.pg_class'::regclass AND s.seqrelid = p.refobjid
	WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum))`

// ReadLikeness returns the Likeness for a table with the given key columns and outgoing foreign keys.
func ReadLikeness(ctx context.Context, conn *pgconn.PgConn, tab *schema.Table, key []string, outgoing []schema.ForeignKey) (Likeness, error) {
	got, err := db.Query(ctx, conn, countedSQL, []byte(tab.SQL()))
	var counted []string
	for _, r := range got {
		counted = append(counted, string(r[0]))
	}
	return likenessOf(tab, key, outgoing, counted), err
}

func likenessOf(tab *schema.Table, key []string, outgoing []schema.ForeignKey, counted []string) (l Likeness) {
	for _, c := range tab.Columns {
		refers := slices.ContainsFunc(outgoing, func(f schema.ForeignKey) bool { return slices.Contains(f.ChildColumns, c.Name) })
		inKey, fromSequence := slices.Contains(key, c.Name), slices.Contains(counted, c.Name)
		switch {
		case c.Generated:
		case refers: // a foreign key says whose row it is
			l.telling = append(l.telling, c.Name)
		case c.BuiltinType == "timestamp", c.BuiltinType == "timestamptz":
			l.times = append(l.times, c.Name)
		case inKey && (fromSequence || surrogate(c)):
		case fromSequence:
			l.counted = append(l.counted, c.Name)
		default:
			l.telling = append(l.telling, c.Name)
		}
	}
	return l
}

// surrogate reports whether a key column is assumed to carry no meaning, unlike a code or a name.
func surrogate(c schema.Column) bool {
	return slices.Contains([]string{"int2", "int4", "int8", "uuid"}, c.BuiltinType) || strings.EqualFold(c.Name, "id")
}

// isMoment reports whether a timestamp is a real time, rather than NULL or infinity for something that has not happened.
func isMoment(value []byte) bool { return value != nil && !bytes.HasSuffix(value, []byte("infinity")) }

// Difference says why the rows are different things; it is empty if they are the same thing. A shared number from a sequence
// is no sign of that: two invoices can get the same number and have nothing else in common.
func (l Likeness) Difference(a, b integrity.Row) string {
	equal := func(name string) bool { return (a[name] == nil) == (b[name] == nil) && bytes.Equal(a[name], b[name]) }
	alike := func(name string) bool { return equal(name) || isMoment(a[name]) && isMoment(b[name]) }
	differing := slices.Concat(slices.DeleteFunc(slices.Clone(l.telling), equal), slices.DeleteFunc(slices.Clone(l.times), alike))
	if len(differing) > 0 {
		return "they differ in " + strings.Join(differing, ", ")
	}
	if at := slices.IndexFunc(l.counted, func(name string) bool { return a[name] != nil && equal(name) }); at >= 0 {
		return fmt.Sprintf("a sequence gave both rows the same %s", l.counted[at])
	}
	return ""
}

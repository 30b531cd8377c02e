package schemachange

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/migration/dropped"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// saveUncast saves, as if they were dropped, the converted columns whose old values cannot be recovered from the new ones.
func (r *Run) saveUncast(ctx context.Context, l agreed.TargetWork, columns []*computedColumn) (*dropped.Saving, error) {
	var lost []ddl.Change
	for _, c := range columns {
		if !c.FromOrigin || c.Op != ddl.Alter {
			continue
		}
		loses := c.using != ""
		if !loses && !keepsValues(c.Change, l.Origin.Now) {
			var err error
			loses, err = r.losesValues(ctx, l.Node, c.Change)
			if err != nil {
				return nil, err
			}
		}
		if table := c.From.Table(); loses {
			lost = append(lost, ddl.Change{
				Stage: ddl.Drop, Op: ddl.Remove, From: c.From, Destructive: true, Dropped: ddl.Dropped{Schema: table.Schema, Table: table.Name, Column: c.From.Name},
			})
		}
		if c.meaning != nil && loses {
			c.meaning.Evidence = unknownSaved
		}
	}
	return r.save(ctx, l.Node, l.Target, lost)
}

// uncastable reports whether a node rejected a cast, or a value for the new type. The origin's USING expression may have handled
// that case.
func uncastable(err error) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	// cannot_coerce, invalid_text_representation, numeric_value_out_of_range, invalid_datetime_format, datetime_field_overflow
	return is && slices.Contains([]string{"42846", "22P02", "22003", "22007", "22008"}, pg.Code)
}

// mostInPlaceOfCast is the maximum number of the origin's values that one statement may contain.
const mostInPlaceOfCast = 500_000

// inPlaceOfCasts replaces the casts of converted columns with a USING expression that looks up the origin's value by key. A row
// that the origin lacks gets NULL. Tables that are too large for this keep their casts.
func (r *Run) inPlaceOfCasts(ctx context.Context, columns []*computedColumn) error {
	// Use the same settings as the ALTER statement, so that keys have the same text form on both nodes.
	origin, err := r.open(ctx, r.Work.Origin, append(ddl.Settings(), shortLocks(), db.Set("row_security", "off")))
	if err != nil {
		return err
	}
	defer postgres.Hangup(origin)
	for _, c := range columns {
		if c.meaning == nil || c.Op != ddl.Alter {
			continue
		}
		var names []string
		for _, k := range c.meaning.there.Keys[0].Columns {
			names = append(names, k.SQL())
		}
		key := "ROW(" + strings.Join(names, ", ") + ")::text"
		got, err := db.Query(ctx, origin, fmt.Sprintf(`SELECT coalesce(json_object_agg(k, v), '{}') FROM (
			SELECT %s, CASE WHEN num_nulls(%s) = 0 THEN format('%%s', %[2]s) END FROM %s LIMIT %d + 1) t(k, v) HAVING count(*) <= %[4]d`,
			key, schema.QuoteIdent(c.To.Name), c.meaning.there.Only(), mostInPlaceOfCast))
		if err != nil {
			return postgres.Wrap(r.Work.Origin, err)
		}
		if len(got) > 0 {
			c.using = fmt.Sprintf("(%s::jsonb ->> %s)::%s", db.QuoteLiteral(string(got[0][0])), key, c.To.Facts[catalog.BareType])
		}
	}
	return nil
}

// converting returns the changes with the USING expressions from inPlaceOfCasts filled in.
func converting(changes []ddl.Change, columns []*computedColumn) []ddl.Change {
	changes = slices.Clone(changes)
	for _, c := range columns {
		if c.using != "" {
			at := slices.IndexFunc(changes, func(o ddl.Change) bool { return o.To == c.To && o.Op == ddl.Alter && o.FromOrigin })
			changes[at] = c.Converting(func(string) string { return c.using })
		}
	}
	return changes
}

// keepsValues reports whether a cast is known to be lossless without testing it. A cast between integer types either preserves a
// value or fails, and so does one from a user-defined type to text, or to an enum.
func keepsValues(c ddl.Change, origin *catalog.Snapshot) bool {
	from, to := c.From.Facts[catalog.BareType], c.To.Facts[catalog.BareType]
	integers := []string{"smallint", "integer", "bigint"}
	return slices.Contains(integers, from) && slices.Contains(integers, to) || !builtIn(from) && to == "text" ||
		slices.ContainsFunc(origin.Objects, func(o *catalog.Object) bool { return o.Kind == catalog.Enum && slices.Contains(c.To.Needs, o.ID) })
}

// builtIn reports whether a type is in pg_catalog. A cast to or from any other type may run its owner's code.
func builtIn(name string) bool { return !strings.Contains(name, ".") }

// typeOf returns a column's type with its modifier, but without its collation.
func typeOf(column *catalog.Object) string {
	name, _, _ := strings.Cut(column.Facts[catalog.Type], " COLLATE ")
	return name
}

// losesValues reports whether some value does not survive a round trip through the new type. It also returns true if that cannot
// be tested.
func (r *Run) losesValues(ctx context.Context, node string, c ddl.Change) (bool, error) {
	to := typeOf(c.To)
	if !builtIn(to) || !builtIn(typeOf(c.From)) {
		return true, nil
	}
	conn, err := r.reader(ctx, node)
	if err != nil {
		return false, err
	}
	defer postgres.Hangup(conn)
	got, err := db.Query(ctx, conn, fmt.Sprintf(`SELECT EXISTS (SELECT FROM %s WHERE %s::text COLLATE "C" <> %[2]s::%s::%s::text)`,
		schema.QuoteTable(c.From.Table()), schema.QuoteIdent(c.From.Name), to, c.From.Facts[catalog.BareType]))
	if rejected(err) {
		return true, nil
	}
	return err == nil && db.IsTrue(got[0][0]), postgres.Wrap(node, err)
}

// rejected reports whether the server rejected a query with a permanent error, such as an invalid value for a type.
func rejected(err error) bool {
	_, answered := errors.AsType[*pgconn.PgError](err)
	return answered && topology.ClassOf(postgres.Wrap("", err)) == topology.Permanent
}

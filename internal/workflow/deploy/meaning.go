package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/catalog"
	"healer/internal/data/db"
	"healer/internal/data/ddl"
	"healer/internal/data/schema"
	"healer/postgres/mark"
)

// A column may keep its name and change its meaning: it is converted, or another column takes the name. PostgreSQL sends whole
// rows and matches columns by name, so until a node follows, its writes put old values into the author's new column. No catalog
// says what they should have become. But before the node follows, it has the old values of the rows that nobody has written since,
// and the author their new ones. These witnesses show the conversion, the node makes the same, and the step values sets the
// other nodes right from there: see stale.go.

// What a follower knows about the values in such a column.
const (
	// byCast: the author has only cast them, as replication does.
	byCast = "cast"
	// byRow: its own rows have the right ones.
	byRow = "row"
	// byOld: they follow from the column that had the name before, as far as the conversion goes.
	byOld = "old"
	// inPart: its rows are right if they have got another value than the cast.
	inPart = "part"
	// unwitnessed: clients have written all rows.
	unwitnessed = "none"
)

// meaning is how a column has changed.
type meaning struct {
	mark.Meaning
	conversion conversion
	// table has the column on the follower, under its old names. key has the author's names for the columns of its key, as SQL.
	table *schema.Table
	key   []string
	// early is the condition that a row t there was written in the new shape. Its value was printed for asPrinted.
	early     string
	asPrinted conversion
	// saved is set if the cast loses the old values, so that they are saved.
	saved bool
}

// converts reports whether the follower needs another USING than the cast.
func (m *meaning) converts() bool {
	return m.From == 0 && (m.conversion.calculates() && !m.conversion.Cast || len(m.conversion.Values) > 0)
}

// reversible reports whether the conversion loses no more than the cast.
func (m *meaning) reversible() bool {
	return m.conversion.calculates() && m.conversion.Over == 0 && (m.conversion.Times == 0 || m.conversion.Times > 1)
}

// longestConversion is what fits into a mark.
const longestConversion = 150

// marked has the conversion if the step values can use it: on the old column, or on a value that has only been cast.
func (m *meaning) marked() mark.Meaning {
	out, k := m.Meaning, m.conversion
	k.Rounds = m.saved
	text, _ := json.Marshal(k) //nolint:errchkjson // strings and finite numbers
	if (m.Evidence == byOld || k.Times != 0) && len(strconv.Quote(string(text))) <= longestConversion {
		out.Conversion = string(text)
	}
	return out
}

// meanings returns, for each change of the stage Shape, that of the column whose meaning it changes, or nil.
func (r *Run) meanings(ctx context.Context, node string, changes []ddl.Change) ([]*meaning, error) {
	out := make([]*meaning, len(changes))
	for i, c := range changes {
		old := predecessor(c, changes)
		if old == nil {
			continue
		}
		var err error
		if out[i], err = r.meaningOf(ctx, node, c, old); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// predecessor returns the follower's column whose values are sent under the name that a change gives a new meaning; nil if it
// does not. If another column takes the name of one that stays, that concerns both.
func predecessor(c ddl.Change, changes []ddl.Change) *catalog.Object {
	if c.To == nil || c.To.Kind != catalog.Column || c.To.Has(catalog.Variety) || c.To.Settings[catalog.Identity] != "" {
		return nil
	}
	converts := func(o ddl.Change) bool { return o.To == c.To && o.Op == ddl.Alter && o.FromAuthor }
	takes := func(heir, old ddl.Change) bool {
		return heir.To != nil && heir.To.Kind == catalog.Column && old.Op == ddl.Rename && old.From.Kind == catalog.Column && old.From != heir.From &&
			old.From.Name == heir.To.Name && old.From.Table() == heir.To.Table()
	}
	switch {
	case converts(c):
		return c.From
	case c.Op == ddl.Alter, slices.ContainsFunc(changes, converts), c.Op == ddl.Rename && !strings.HasSuffix(c.SQL[0], " TO "+schema.QuoteIdent(c.To.Name)):
		return nil
	}
	for _, other := range changes {
		if takes(c, other) {
			return other.From
		}
	}
	if slices.ContainsFunc(changes, func(other ddl.Change) bool { return takes(other, c) }) {
		return c.From
	}
	return nil
}

// changedSQL selects the transactions that have given a column of table $1 its meaning, and that have last rewritten the table. The
// catalogs have only the last one that altered each of their rows, so the oldest comes closest. $2 is the number of the column or
// of the one that had its name, and $3 is set if that took a rewrite.
const changedSQL = `WITH leaves AS (SELECT oid FROM pg_class WHERE relkind = 'r' AND oid IN ` + partsSQL + `), rewrite AS (
	SELECT xmin AS x FROM pg_class WHERE oid IN (TABLE leaves UNION SELECT indexrelid FROM pg_index WHERE indrelid IN (TABLE leaves))
	ORDER BY age(xmin) < 0, age(xmin) DESC LIMIT 1
), since AS (
	SELECT x FROM (SELECT xmin FROM pg_attribute WHERE attrelid = $1::regclass AND attnum = $2::int2 UNION ALL SELECT x FROM rewrite WHERE $3) a(x)
	ORDER BY age(x) DESC LIMIT 1)
SELECT s.x, coalesce((SELECT x FROM rewrite WHERE age(x) BETWEEN 0 AND age(s.x)), s.x) FROM since s`

// readChange returns the first of these, and the condition that no client has written the row t since.
func readChange(ctx context.Context, conn *pgconn.PgConn, tab *schema.Table, number int16, rewritten bool) (since uint32, untouched string, _ error) {
	got, err := db.Query(ctx, conn, changedSQL, []byte(tab.SQL()), fmt.Append(nil, number), fmt.Append(nil, rewritten))
	if err != nil || len(got) == 0 {
		return 0, "false", err
	}
	var first, last int64
	err = db.Numbers(got[0], &first, &last)
	return uint32(first), storedBy(uint32(last)), err //nolint:gosec // xids
}

// storedBy is the condition that the row t was stored by a transaction or before it, or by a deployment.
func storedBy(xid uint32) string {
	return fmt.Sprintf(`(age(t.xmin) >= age('%d'::xid) OR age(t.xmin) < 0 OR (%s = %s OR %s = (SELECT roident FROM pg_replication_origin WHERE roname = %s)) IS TRUE)`,
		xid, db.StoredAt, committed(xid), db.StoredUnder, db.QuoteLiteral(mark.Repair(db.Deployment)))
}

// committed is the time of a transaction; NULL for none.
func committed(xid uint32) string {
	return fmt.Sprintf("pg_xact_commit_timestamp(nullif('%d', '0')::xid)", xid)
}

// commitTime is that of a transaction; 0 if the server no longer knows.
func commitTime(ctx context.Context, conn *pgconn.PgConn, xid uint32) (int64, error) {
	got, err := db.Query(ctx, conn, "SELECT "+db.StampOf("t")+" FROM (SELECT nullif($1, '0')::xid AS xmin) t", fmt.Append(nil, xid))
	if err != nil {
		return 0, err
	}
	return max(db.ParseStamp(string(got[0][0]), nil).At, 0), nil
}

// converting has the changes convert as the author did. It locks the tables, and finds the rows that must only be cast, because
// they have come in the new shape.
func converting(ctx context.Context, conn *pgconn.PgConn, changes []ddl.Change, columns []*computedColumn) ([]ddl.Change, error) {
	changes = slices.Clone(changes)
	for _, c := range columns {
		m := c.meaning
		if m == nil || !m.converts() {
			continue
		}
		got, err := conn.Exec(ctx, fmt.Sprintf("SET LOCAL row_security = off; LOCK %s; SELECT coalesce(jsonb_object_agg(ROW(%s)::text, 0), '{}') FROM %s t WHERE %s",
			m.table.SQL(), schema.ColumnList(schema.KeyNames(m.table.Keys[0].Columns)), m.table.Only(), m.early)).ReadAll()
		if err != nil {
			return nil, err
		}
		early := fmt.Sprintf("%s::jsonb ? ROW(%s)::text", db.QuoteLiteral(string(got[2].Rows[0][0])), strings.Join(m.key, ", "))
		column, to := schema.QuoteIdent(c.To.Name), c.To.Facts[catalog.BareType]
		at := slices.IndexFunc(changes, func(o ddl.Change) bool { return o.To == c.To && o.Op == ddl.Alter && o.FromAuthor })
		changes[at] = c.Converting(func(cast string) string {
			if m.asPrinted.calculates() {
				cast = m.asPrinted.of(column)
			}
			return fmt.Sprintf("CASE WHEN %s AND NOT %s THEN (%s)::%s ELSE (%s)::%[4]s END", m.conversion.covers(column), early, m.conversion.of(column), to, cast)
		})
	}
	return changes, nil
}

package schemachange

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// A column may keep its name and change its meaning: it is converted, or another column takes the name. PostgreSQL sends whole
// rows and matches columns by name, so until a node follows, its writes put old values into the author's new column. No catalog
// has a USING or a backfill, and other rows do not prove what these would have made of one more. So the followers get the author's
// values, and the step values names the rows of the old shape: see stale.go. Only after a rename their writers have the right ones.

// What a follower's mark says about such a column.
const (
	// renamed: an existing column has taken the name, so the follower's own rows have the right values.
	renamed = "renamed"
	// unknownKept: nothing shows the conversion, and the follower's change has destroyed no old value.
	unknownKept = "kept"
	// unknownSaved: likewise, but the old values were saved with their column.
	unknownSaved = "none"
	// converted: the follower has run the author's statement, so its own rows have the right values. The event triggers write it.
	converted = "converted"
	// shipped: likewise, but the author's values have then replaced those of the follower, even in rows that its clients had changed.
	shipped = "shipped"
	// partlySaved is what earlier versions wrote for that if they had inferred a part. Whatever else they wrote reads as unknownKept.
	partlySaved = "part"
)

// meaning is how a column has changed.
type meaning struct {
	mark.Meaning
	// there is its table on the author.
	there *schema.Table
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

// meaningOf returns nil if the rows cannot be found by a key. old is the follower's column.
func (r *Run) meaningOf(ctx context.Context, node string, c ddl.Change, old *catalog.Object) (_ *meaning, err error) {
	author, err := r.reader(ctx, r.Work.Author)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(author)
	m := &meaning{Meaning: mark.Meaning{Evidence: unknownKept}}
	if m.there, err = schema.ReadTable(ctx, author, c.To.Table()); err != nil {
		return nil, postgres.Wrap(r.Work.Author, err)
	}
	here, err := r.readTable(ctx, node, old.Table())
	if width := keyWithout(here, old.Name); err != nil || width == 0 || width != keyWithout(m.there, c.To.Name) {
		return nil, err
	}
	if c.Op == ddl.Rename {
		m.Evidence = renamed
	} else if c.Op == ddl.Create {
		m.From = old.ID.Sub
	}
	m.Since, _, err = readChange(ctx, author, m.there, r.numberOnAuthor(node, c, old), c.Op == ddl.Alter)
	return m, postgres.Wrap(r.Work.Author, err)
}

func (r *Run) readTable(ctx context.Context, node string, name topology.TableName) (*schema.Table, error) {
	conn, err := r.reader(ctx, node)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(conn)
	tab, err := schema.ReadTable(ctx, conn, name)
	return tab, postgres.Wrap(node, err)
}

// keyWithout counts the columns of a table's key; 0 if it has none, or if that includes the column.
func keyWithout(tab *schema.Table, column string) int {
	if tab == nil || len(tab.Keys) == 0 || slices.Contains(schema.KeyNames(tab.Keys[0].Columns), column) {
		return 0
	}
	return len(tab.Keys[0].Columns)
}

// numberOnAuthor is that of the column which has changed there: the converted one, or the one that has given up its name.
func (r *Run) numberOnAuthor(node string, c ddl.Change, old *catalog.Object) int16 {
	for _, o := range r.laneOf(node).Author.Was.Objects {
		if c.Op != ddl.Alter && o.ID.OID == c.To.ID.OID && o.Kind == catalog.Column && o.Name == old.Name {
			return o.ID.Sub
		}
	}
	return c.To.ID.Sub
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

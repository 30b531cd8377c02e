package schemachange

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// A column can keep its name but change its meaning: its values are converted, or another column takes over the name. PostgreSQL
// replicates whole rows and matches columns by name, so until a node has applied the change, its writes put old-style values into
// the origin's new column.
//
// The catalogs record neither a USING expression nor a backfill, and the results for other rows do not prove what the result for
// one more row would be. So the targets get the origin's values, and the step values reports the rows that were written under the
// old table definition: see latevalues.go. Only after a rename does the node that wrote such a row have its correct value.

// The evidence that a target's mark (the record of the unfinished change on its server) has about such a column.
const (
	// renamed: an existing column took over the name, so the target's own rows have the correct values.
	renamed = "renamed"
	// unknownKept: the conversion is unknown, and the change on the target destroyed no old value.
	unknownKept = "kept"
	// unknownSaved: the conversion is unknown, and the old values were saved with the whole column.
	unknownSaved = "none"
	// converted: the target ran the origin's statement, so its own rows have the correct values. The event triggers write this.
	converted = "converted"
	// shipped: like converted, but the origin's values then replaced the target's, even in rows that the target's clients had
	// changed.
	shipped = "shipped"
	// partlySaved is what earlier versions wrote instead of unknownSaved if they had inferred part of the conversion. Any other
	// value that they wrote is treated as unknownKept.
	partlySaved = "part"
)

// meaning describes how a column's meaning has changed.
type meaning struct {
	mark.Meaning
	// there is the column's table on the origin.
	there *schema.Table
}

// meanings returns, for each change that renames, creates or alters an object (the stage Shape), how it changes a column's
// meaning; nil if it does not.
func (r *Run) meanings(ctx context.Context, node string, changes []ddl.Change) ([]*meaning, error) {
	out := make([]*meaning, len(changes))
	for i, c := range changes {
		old := predecessor(c, changes)
		if old == nil {
			continue
		}
		var err error
		out[i], err = r.meaningOf(ctx, node, c, old)
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// predecessor returns the target's column whose values are replicated under the name to which c gives a new meaning; nil if c
// gives no name a new meaning. If a column takes the name of another one that is kept, both columns are affected.
func predecessor(c ddl.Change, changes []ddl.Change) *catalog.Object {
	if c.To == nil || c.To.Kind != catalog.Column || c.To.Has(catalog.Variety) || c.To.Settings[catalog.Identity] != "" {
		return nil
	}
	converts := func(o ddl.Change) bool { return o.To == c.To && o.Op == ddl.Alter && o.FromOrigin }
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

// meaningOf describes one change of meaning; old is the target's column. It returns nil if the rows cannot be found by a key.
func (r *Run) meaningOf(ctx context.Context, node string, c ddl.Change, old *catalog.Object) (_ *meaning, err error) {
	origin, err := r.reader(ctx, r.Work.Origin)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(origin)
	m := &meaning{Meaning: mark.Meaning{Evidence: unknownKept}}
	m.there, err = schema.ReadTable(ctx, origin, c.To.Table())
	if err != nil {
		return nil, postgres.Wrap(r.Work.Origin, err)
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
	m.Since, _, err = readChange(ctx, origin, m.there, r.numberOnOrigin(node, c, old), c.Op == ddl.Alter)
	return m, postgres.Wrap(r.Work.Origin, err)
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

// keyWithout returns the number of columns in a table's key; 0 if there is no key, or if the key includes the given column.
func keyWithout(tab *schema.Table, column string) int {
	if tab == nil || len(tab.Keys) == 0 || slices.Contains(schema.KeyNames(tab.Keys[0].Columns), column) {
		return 0
	}
	return len(tab.Keys[0].Columns)
}

// numberOnOrigin returns the attnum of the column that changed on the origin: the converted one, or the one that gave up its
// name.
func (r *Run) numberOnOrigin(node string, c ddl.Change, old *catalog.Object) int16 {
	for _, o := range r.plannedWork(node).Origin.Was.Objects {
		if c.Op != ddl.Alter && o.ID.OID == c.To.ID.OID && o.Kind == catalog.Column && o.Name == old.Name {
			return o.ID.Sub
		}
	}
	return c.To.ID.Sub
}

// partsSQL selects table $1 and its partitions.
const partsSQL = `(SELECT relid FROM pg_partition_tree($1::regclass) UNION SELECT $1::regclass)`

// changedSQL selects two transactions: the one that gave a column of table $1 its meaning, and the one that last rewrote the
// table. A catalog row only shows the last transaction that updated it, so the oldest xmin is the best estimate. $2 is the attnum
// of the column, or of the one that had its name. $3 is true if the change needed a rewrite.
const changedSQL = `WITH leaves AS (SELECT oid FROM pg_class WHERE relkind = 'r' AND oid IN ` + partsSQL + `), rewrite AS (
	SELECT xmin AS x FROM pg_class WHERE oid IN (TABLE leaves UNION SELECT indexrelid FROM pg_index WHERE indrelid IN (TABLE leaves))
	ORDER BY age(xmin) < 0, age(xmin) DESC LIMIT 1
), since AS (
	SELECT x FROM (SELECT xmin FROM pg_attribute WHERE attrelid = $1::regclass AND attnum = $2::int2 UNION ALL SELECT x FROM rewrite WHERE $3) a(x)
	ORDER BY age(x) DESC LIMIT 1)
SELECT s.x, coalesce((SELECT x FROM rewrite WHERE age(x) BETWEEN 0 AND age(s.x)), s.x) FROM since s`

// readChange returns the transaction that changed the column, and the SQL condition that no client has written row t since.
func readChange(ctx context.Context, conn *pgconn.PgConn, tab *schema.Table, number int16, rewritten bool) (since uint32, untouched string, _ error) {
	got, err := db.Query(ctx, conn, changedSQL, []byte(tab.SQL()), fmt.Append(nil, number), fmt.Append(nil, rewritten))
	if err != nil || len(got) == 0 {
		return 0, "false", err
	}
	var first, last int64
	err = db.Numbers(got[0], &first, &last)
	return uint32(first), storedBy(uint32(last)), err //nolint:gosec // xids
}

// storedBy is the SQL condition that row t was stored by the given transaction, by an earlier one, or by one of Healer's schema
// changes.
func storedBy(xid uint32) string {
	return fmt.Sprintf(`(age(t.xmin) >= age('%d'::xid) OR age(t.xmin) < 0 OR (%s = %s OR %s = %s) IS TRUE)`,
		xid, db.StoredAt, committed(xid), db.StoredUnder, db.DeploymentOrigin)
}

// committed returns the SQL for a transaction's commit timestamp, which is NULL for xid 0.
func committed(xid uint32) string {
	return fmt.Sprintf("pg_xact_commit_timestamp(nullif('%d', '0')::xid)", xid)
}

// commitTime returns a transaction's commit timestamp; 0 if the server no longer has it.
func commitTime(ctx context.Context, conn *pgconn.PgConn, xid uint32) (int64, error) {
	got, err := db.Query(ctx, conn, "SELECT "+db.StampOf("t")+" FROM (SELECT nullif($1, '0')::xid AS xmin) t", fmt.Append(nil, xid))
	if err != nil {
		return 0, err
	}
	return max(db.ParseStamp(string(got[0][0]), nil).At, 0), nil
}

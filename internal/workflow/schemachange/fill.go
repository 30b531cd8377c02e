package schemachange

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/owner"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/mark"
)

// A new column gets the origin's values while clients keep working. The column is added empty, so a client's UPDATE of an
// unfilled row would replicate NULL to all nodes. To prevent that, stage first copies the values into a helper schema on the
// target, and addFillTriggers adds a trigger that takes a row's value from there when it is updated. Then fill writes the
// remaining rows and drops the helper schema.

// stage copies the origin's values of the nth computed column into a helper table. That table is unlogged, so that it is not
// published.
func (r *Run) stage(ctx context.Context, node string, nth int, c *computedColumn) error {
	from, err := r.reader(ctx, r.Work.Origin)
	if err != nil {
		return err
	}
	defer postgres.Hangup(from)
	tab, err := schema.ReadTable(ctx, from, c.To.Table())
	if err != nil || tab == nil || len(tab.Keys) == 0 {
		return postgres.Wrap(r.Work.Origin, err)
	}
	c.helper, c.key = fmt.Sprint(catalog.FillHelper, "new_", nth), tab.Keys[0].Columns
	keys := make([]string, len(c.key))
	for i := range keys {
		keys[i] = fmt.Sprint("k", i)
	}
	create := fmt.Sprintf(`CREATE SCHEMA %s; CREATE UNLOGGED TABLE %[1]s.staged (value text, %s text COLLATE "C")`, c.helper, strings.Join(keys, ` text COLLATE "C", `))
	values := selectValues(tab, c.To.Name)
	if c.backfill { // stored as comments, which survive the run and a crash
		create += fmt.Sprintf("; COMMENT ON TABLE %s.staged IS %s; COMMENT ON COLUMN %[1]s.staged.value IS 'varies: %[3]t'", c.helper, db.QuoteLiteral(firstValue(c.Change)), c.Varies)
		values += " WHERE " + writtenSince(c.Change)
	}
	return r.transact(ctx, node, func(conn *pgconn.PgConn) error {
		if err := conn.Exec(ctx, create).Close(); err != nil {
			return err
		}
		if err := r.fetch(ctx, r.Work.Origin, values, func(rows db.Rows) error {
			return conn.Exec(ctx, "INSERT INTO "+c.helper+".staged SELECT * FROM "+unnested(rows)).Close()
		}); err != nil {
			return err
		}
		return conn.Exec(ctx, fmt.Sprintf("CREATE INDEX ON %s.staged (%s); ANALYZE %[1]s.staged", c.helper, strings.Join(keys, ", "))).Close()
	})
}

// withIdentity makes a new identity column number new rows immediately, instead of only from the stage Build on. That requires
// NOT NULL, so existing rows have 0 until they are filled.
func withIdentity(changes []ddl.Change, column *catalog.Object, l agreed.TargetWork) []ddl.Change {
	identity := slices.IndexFunc(l.Changes, func(c ddl.Change) bool { return c.Stage == ddl.Build && c.To == column && addsIdentity(c) })
	adding := slices.IndexFunc(changes, func(c ddl.Change) bool { return c.To == column && addsColumn(c) })
	if identity < 0 || adding < 0 || column.Settings[catalog.Identity] == "" {
		return changes
	}
	required := " DEFAULT 0 NOT NULL"
	if name := column.Facts[catalog.NotNullName]; name != "" && l.Target.Now.Major >= 18 {
		required = " DEFAULT 0 CONSTRAINT " + schema.QuoteIdent(name) + " NOT NULL"
	}
	add := &changes[adding]
	add.SQL = append([]string{
		add.SQL[0] + required, "ALTER TABLE " + schema.QuoteTable(column.Table()) + " ALTER " + schema.QuoteIdent(column.Name) + " DROP DEFAULT",
	}, l.Changes[identity].SQL...)
	return changes
}

// helperOf returns the name of a column's helper schema, which is also the prefix of its triggers' names.
func helperOf(m mark.Schema) string { return fmt.Sprint(catalog.FillHelper, m.Table, "_", m.Column) }

// unfilled is the SQL condition that a row has not received its value yet.
func (c *markedColumn) unfilled(row string) string {
	column := row + "." + schema.QuoteIdent(c.Name)
	switch {
	case c.identity:
		return column + " = 0"
	case c.beginsWithConstant():
		return fmt.Sprintf("%s::text = %s::%s::text", column, c.first, c.Type)
	}
	return "num_nulls(" + column + ") > 0"
}

func (c *markedColumn) beginsWithConstant() bool { return c.first != "" && c.first != "NULL" }

// readHelper finds out whether the column's helper table is for a backfill. If so, rows that are not staged are left unchanged.
func (c *markedColumn) readHelper(ctx context.Context, helper string) error {
	got, err := db.Query(ctx, c.to, `SELECT obj_description($1::regclass, 'pg_class'), col_description($1::regclass, 1) = 'varies: false'`, []byte(helper+".staged"))
	if err != nil {
		return postgres.Wrap(c.node, err)
	}
	c.first = string(got[0][0])
	if c.first != "" {
		c.byDefault, c.finalAfterFill = "", db.IsTrue(got[0][1])
	}
	return nil
}

// addFillTriggers adds the triggers, in the transaction that added the column.
func (r *Run) addFillTriggers(ctx context.Context, conn *pgconn.PgConn, node string, column *computedColumn, m mark.Schema) error {
	c, err := readColumn(ctx, conn, node, m)
	if err != nil || c == nil {
		return err
	}
	helper := helperOf(m)
	if err := conn.Exec(ctx, fmt.Sprintf("ALTER SCHEMA %s RENAME TO %s; GRANT USAGE, CREATE ON SCHEMA %[2]s TO %[3]s; GRANT SELECT, UPDATE ON %[2]s.staged TO %[3]s",
		column.helper, helper, schema.QuoteIdent(c.owner.Role))).Close(); err != nil {
		return err
	}
	if err := c.readHelper(ctx, helper); err != nil {
		return err
	}
	if _, err := owner.Run(ctx, conn, c.owner.Role, c.triggers(helper, column.To.Settings[catalog.NotNull] != "")...); err != nil {
		return refused(ctx, node, c.owner.Role, conn, err)
	}
	return nil
}

// triggers returns the statements for the triggers that fill a row when a client updates it. A row that the origin did not have
// yet gets the default, as it does on the origin. If the column is NOT NULL on the origin, a NULL that a client has just read and
// writes back is replaced too. Otherwise, when any node sets a row back to the initial value, that value is also staged, so that
// the row is not mistaken for unfilled and overwritten.
func (c *markedColumn) triggers(helper string, required bool) []string {
	name := schema.QuoteIdent(c.Name)
	body := fmt.Sprintf("DECLARE v text; BEGIN SELECT s.value INTO v FROM %s.staged s WHERE %s; IF FOUND THEN NEW.%s := v::%s; ", helper, c.isStaged("OLD"), name, c.Type)
	if c.byDefault != "" {
		body += "ELSE NEW." + name + " := " + c.byDefault + "; "
	}
	body += "END IF; RETURN NEW; END"
	if required && !c.beginsWithConstant() {
		return c.trigger(helper, "fill", c.unfilled("NEW"), body)
	}
	// This trigger also fires in Healer's sessions. Its condition may call a cast of the owner, so it must be inside the SECURITY
	// DEFINER function.
	reset := fmt.Sprintf("BEGIN IF %s AND (%s) IS NOT TRUE THEN UPDATE %s.staged s SET value = NEW.%s::text WHERE %s; END IF; RETURN NEW; END",
		c.unfilled("NEW"), c.unfilled("OLD"), helper, name, c.isStaged("OLD"))
	return slices.Concat(
		c.trigger(helper, "fill", c.unfilled("NEW")+" AND "+c.unfilled("OLD"), body),
		c.trigger(helper, "reset", "true", reset),
		[]string{"ALTER TABLE " + c.table.SQL() + " ENABLE ALWAYS TRIGGER " + helper + "_reset"},
	)
}

// trigger returns the statements that create a BEFORE UPDATE trigger and its function.
func (c *markedColumn) trigger(helper, name, when, body string) []string {
	settings := "SET search_path = pg_catalog, pg_temp"
	for _, s := range db.TextSettings() { // so that keys have the same text form as on the origin
		if s.Name != "search_path" && s.Name != "statement_timeout" {
			settings += " SET " + s.Name + " = " + db.QuoteLiteral(s.Value)
		}
	}
	return []string{
		fmt.Sprintf("CREATE FUNCTION %s.%s() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER %s AS %s", helper, name, settings, db.QuoteLiteral(body)),
		fmt.Sprintf("CREATE TRIGGER %s_%s BEFORE UPDATE ON %s FOR EACH ROW WHEN (%s) EXECUTE FUNCTION %[1]s.%[2]s()", helper, name, c.table.SQL(), when),
	}
}

// isStaged is the SQL condition that the staged row s belongs to the given row.
func (c *markedColumn) isStaged(row string) string {
	var all []string
	for i, k := range c.table.Keys[0].Columns {
		all = append(all, fmt.Sprintf(`s.k%d = format('%%s', %s.%s) COLLATE "C"`, i, row, schema.QuoteIdent(k.Name)))
	}
	return strings.Join(all, " AND ")
}

// helpersSQL selects the helper schemas, whose names begin with $1. It ignores such a schema if its owner lacks Healer's
// privileges.
const helpersSQL = `SELECT coalesce(jsonb_agg(nspname ORDER BY nspname), '[]') FROM pg_namespace
	WHERE nspname ~ ('^' || $1 || '[a-z0-9_]+$') AND pg_has_role(nspowner, current_user, 'MEMBER')`

// fill finishes filling a node's new columns, whichever run added them, and drops all helper schemas. It needs no other node.
func (r *Run) fill(ctx context.Context, node string) error {
	var helpers []string
	if err := r.Servers[node].JSON(ctx, &helpers, helpersSQL, catalog.FillHelper); err != nil || len(helpers) == 0 {
		return err
	}
	marks, err := agreed.Marks(ctx, r.Servers[node])
	if err != nil {
		return err
	}
	for _, helper := range helpers {
		if own := slices.DeleteFunc(slices.Clone(marks), func(m mark.Schema) bool { return helperOf(m) != helper }); len(own) > 0 {
			if err := r.fillColumn(ctx, node, own); err != nil {
				return err
			}
		}
		if err := r.transact(ctx, node, func(conn *pgconn.PgConn) error { return conn.Exec(ctx, "DROP SCHEMA "+helper+" CASCADE").Close() }); err != nil {
			return err
		}
	}
	return nil
}

// fillColumn fills one column. marks are the server's records that the column's change is unfinished, one for each peer.
func (r *Run) fillColumn(ctx context.Context, node string, marks []mark.Schema) error {
	m := marks[0]
	c, err := r.openColumn(ctx, node, m)
	if err != nil || c == nil {
		return err
	}
	defer postgres.Hangup(c.to)
	if err := c.readHelper(ctx, helperOf(m)); err != nil {
		return err
	}
	staged := helperOf(m) + ".staged"
	due := fmt.Sprintf("%s AND EXISTS (SELECT FROM %s s WHERE %s AND s.value IS NOT DISTINCT FROM v.value)", c.unfilled("t"), staged, c.isStaged("t"))
	if err := r.fetch(ctx, node, fmt.Sprintf("SELECT * FROM %s WHERE value IS NOT NULL OR %t", staged, c.beginsWithConstant()), func(rows db.Rows) error {
		_, err := c.write(ctx, c.update(rows, due))
		return err
	}); err != nil {
		return err
	}
	if c.finalAfterFill && m.Meaning == (mark.Meaning{}) {
		return r.forget(ctx, node, marks)
	}
	if c.byDefault == "" {
		return nil
	}
	// Find all rows first, before any is locked.
	_, err = c.write(ctx, fmt.Sprintf(`UPDATE %s t SET %s = DEFAULT WHERE ctid = ANY (ARRAY(SELECT ctid FROM %[1]s t WHERE %[3]s))
		AND %[3]s AND NOT EXISTS (SELECT FROM %[4]s s WHERE %[5]s)`, c.table.Only(), schema.QuoteIdent(c.Name), c.unfilled("t"), staged, c.isStaged("t")))
	return err
}

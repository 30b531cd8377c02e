// Package owner prevents table owners from gaining Healer's privileges. It runs statements as a table's owner, and finds the code
// that would run with the privileges of whoever else reads or writes a table.
package owner

import (
	"context"
	"fmt"
	"regexp"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// runSQL runs the statements %[2]s as the role %[1]s. With SET ROLE alone, a function that they call, for example in a default,
// could regain Healer's privileges with RESET ROLE. PostgreSQL forbids that inside a SECURITY DEFINER function, so one is used.
//
// None of the owner's code may run after that function returns. So the script closes cursors (the commit would run a held one),
// fails if a deferred trigger may be pending, drops the function (the owner could have replaced it), and restores search_path and
// client_encoding (they determine what later statements mean). A superuser drops the function itself, because pglogical
// lets no role drop anything unless it may use pglogical's schema. DROP OWNED has dropped it already.
const runSQL = `SET LOCAL ROLE %[1]s; SET search_path = pg_catalog, pg_temp;
CREATE FUNCTION pg_temp.healer_as_owner(statements pg_catalog.text[]) RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE statement pg_catalog.text; n bigint; total bigint := 0;
BEGIN
 FOREACH statement IN ARRAY statements LOOP EXECUTE statement; GET DIAGNOSTICS n = ROW_COUNT; total := total + n; END LOOP;
 RETURN total;
END $$;
SELECT pg_temp.healer_as_owner(%[2]s::pg_catalog.text[]);
CLOSE ALL; SET search_path = pg_catalog, pg_temp; SET client_encoding = %[3]s;
SELECT set_config('role', 'none', true) FROM pg_roles WHERE rolname = session_user AND rolsuper;
DROP FUNCTION IF EXISTS pg_temp.healer_as_owner(pg_catalog.text[]);
RESET ROLE;
DO $$ BEGIN
 IF EXISTS (SELECT FROM pg_trigger WHERE tgdeferrable AND tgenabled IN ('A', 'R')
  AND pg_stat_get_xact_tuples_inserted(tgrelid) + pg_stat_get_xact_tuples_updated(tgrelid) + pg_stat_get_xact_tuples_deleted(tgrelid) > 0) THEN
  RAISE 'the statements write to a table with a deferrable trigger, which would not run as its owner';
 END IF;
END $$`

// Run runs statements as a role, and returns how many rows they wrote. They join the session's transaction if there is one, and
// otherwise form their own. The session must have session_replication_role = replica.
func Run(ctx context.Context, conn *pgconn.PgConn, role string, statements ...string) (rows int64, _ error) {
	got, err := conn.Exec(ctx, fmt.Sprintf(runSQL,
		schema.QuoteIdent(role), db.QuoteLiteral(string(db.TextArray(statements))), db.QuoteLiteral(conn.ParameterStatus("client_encoding")))).ReadAll()
	if err != nil {
		return 0, err
	}
	err = db.Numbers(got[3].Rows[0], &rows)
	return rows, err
}

// RunAlone runs statements that create or drop an index concurrently, which is impossible inside a function. PostgreSQL itself
// switches to the table's owner for the functions in an index, and forbids RESET ROLE there; but see HasUserConstant.
func RunAlone(ctx context.Context, conn *pgconn.PgConn, role string, statements ...string) (err error) {
	for _, sql := range append([]string{"SET ROLE " + schema.QuoteIdent(role)}, statements...) {
		err = conn.Exec(ctx, sql).Close()
		if err != nil {
			err = fmt.Errorf("%s: %w", sql, err)
			break
		}
	}
	if reset := conn.Exec(ctx, "RESET ROLE; SET search_path = pg_catalog, pg_temp").Close(); err == nil {
		return reset
	}
	return err
}

// HasUserConstant reports whether a definition, as the server prints it, may contain a constant of a user-defined type. The
// parser runs the domain checks for such a constant before CREATE INDEX has switched to the table's owner.
func HasUserConstant(sql string) bool { return userConstant.MatchString(sql) }

var userConstant = regexp.MustCompile(`'::("|\w+\.)`)

// Table holds what is needed to write a table's rows as its owner.
type Table struct {
	Role string
	// lift removes the restrictions that an apply worker would not have (forced row security, GENERATED ALWAYS), and restore puts
	// them back. Both lock the table.
	lift, restore []string
}

// ReadTable finds out what the owner needs in order to write all rows of a table and to update the given columns.
func ReadTable(ctx context.Context, conn *pgconn.PgConn, tab *schema.Table, updated ...string) (t Table, _ error) {
	got, err := db.Query(ctx, conn, `SELECT r.rolname, c.relforcerowsecurity AND c.relrowsecurity AND NOT (r.rolsuper OR r.rolbypassrls)
		FROM pg_class c JOIN pg_roles r ON r.oid = c.relowner WHERE c.oid = $1::regclass`, []byte(tab.SQL()))
	if err != nil {
		return t, err
	}
	around := func(lift, restore string) {
		t.lift, t.restore = append(t.lift, "ALTER TABLE "+tab.SQL()+lift), append(t.restore, "ALTER TABLE "+tab.SQL()+restore)
	}
	t.Role = string(got[0][0])
	if db.IsTrue(got[0][1]) {
		around(" NO FORCE ROW LEVEL SECURITY", " FORCE ROW LEVEL SECURITY")
	}
	for _, c := range tab.Columns {
		if set := " ALTER " + schema.QuoteIdent(c.Name) + " SET GENERATED "; c.GeneratedAlways && slices.Contains(updated, c.Name) {
			around(set+"BY DEFAULT", set+"ALWAYS")
		}
	}
	return t, nil
}

// Writing wraps statements that write the table's rows in those that lift and restore its restrictions.
func (t Table) Writing(statements ...string) []string {
	return slices.Concat(t.lift, statements, t.restore)
}

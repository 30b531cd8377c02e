package schemachange

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/owner"
)

// runChecked is asOwners for changes that may install code on a node. Comparisons, repairs and replays would run such code with
// Healer's privileges, so runChecked returns an error if any appears, and the transaction must then not commit. The check uses
// the target's own catalogs, because the origin's may have changed again and a statement may do more than it appears to.
func (r *Run) runChecked(ctx context.Context, conn *pgconn.PgConn, node string, changes []ddl.Change) error {
	before, err := owner.ReadCode(ctx, conn, r.Config.Schema.Trust)
	if err != nil {
		return err
	}
	if err := asOwners(ctx, conn, node, changes); err != nil {
		return err
	}
	after, err := owner.ReadCode(ctx, conn, r.Config.Schema.Trust)
	known := map[[2]string]bool{}
	for _, code := range before {
		known[[2]string{code.Role, code.ID}] = true
	}
	for _, code := range after {
		// The catalogs do not record what a function calls, so any changed function of that role counts.
		redefined := slices.ContainsFunc(changes, func(c ddl.Change) bool {
			return c.To != nil && c.To.Kind == catalog.Function && c.To.Owner() == code.Role
		})
		parsed := code.Temporary && slices.ContainsFunc(changes, func(c ddl.Change) bool { return slices.ContainsFunc(c.SQL, owner.HasUserConstant) })
		if redefined || parsed || !known[[2]string{code.Role, code.ID}] {
			return untrusted(node, code)
		}
	}
	return err
}

func untrusted(node string, code owner.Code) error {
	return codes.New("schema_untrusted").On(node).
		Remedyf("if you trust the role, add %q to schema.trust in the configuration file; or make the change by hand: "+
			"healer schema diff shows the statements", code.Role).
		Errorf("the schema change is refused, because it could give Healer's privileges to role %s: table %s uses %s, "+
			"which that role can change and Healer would execute", code.Role, code.Table, code.What)
}

const identifier = `(?:"(?:[^"]|"")+"|\w+)`

// building matches a statement that builds an index concurrently.
var building = regexp.MustCompile(`(?s)^(CREATE (?:UNIQUE )?INDEX) CONCURRENTLY ` + identifier + ` ON (` + identifier + `\.(` + identifier + `))( USING .*)$`)

// tryIndexOnEmptyCopy checks, on an empty copy of the table, that an index to be built concurrently would pass runChecked.
func (r *Run) tryIndexOnEmptyCopy(ctx context.Context, node string, c ddl.Change) error {
	trial := ddl.Change{Owner: c.Owner}
	for _, sql := range c.SQL {
		if m := building.FindStringSubmatch(sql); m != nil {
			create, qualified, table, rest := m[1], m[2], m[3], m[4]
			trial.SQL = append(trial.SQL, "CREATE TEMPORARY TABLE "+table+" (LIKE "+qualified+") ON COMMIT DROP", create+" ON pg_temp."+table+rest)
		} else if !strings.HasPrefix(sql, "DROP INDEX ") {
			return codes.New("schema_refused").
				Errorf("%s: Healer does not run this index statement, because it cannot check that it calls no "+
					"function of an untrusted role; review it, and run it as the table's owner: %s", node, sql)
		}
	}
	if len(trial.SQL) == 0 {
		return nil
	}
	return r.transact(ctx, node, func(conn *pgconn.PgConn) error { return r.runChecked(ctx, conn, node, []ddl.Change{trial}) })
}

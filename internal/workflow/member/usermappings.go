package member

import (
	"context"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/sql/db"
	"healer/postgres"
)

// pg_user_mappings shows a mapping's options only to its own role and to superusers. For any other role pg_dump
// writes the mapping without them, and gives no warning. So Healer reads each mapping as the role that it is for.

// userMapping is a user mapping on the source. Its names are quoted.
type userMapping struct {
	ID           int64
	User, Server string
	// Reader is the role to read it as. Lacking has the grants without which its options stay hidden.
	Reader  string
	Lacking []string
	// Superuser is set if those grants would give Healer's role a superuser's rights.
	Superuser bool
}

// userMappingsSQL follows the conditions of pg_user_mappings. Like pg_dump, it leaves out the servers of extensions.
const userMappingsSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object(
	'id', umid::bigint, 'user', quote_ident(usename), 'server', quote_ident(s.srvname), 'reader', reader::text,
	'lacking', array_remove(ARRAY[
		CASE WHEN NOT pg_has_role(reader, 'SET')
			THEN format('GRANT %s TO %I WITH SET TRUE', reader, current_user) END,
		CASE WHEN umuser = 0 AND NOT pg_has_role(srvowner, 'USAGE')
			THEN format('GRANT %s TO %I WITH INHERIT TRUE', srvowner::regrole, current_user) END,
		CASE WHEN umuser <> 0
			AND NOT (pg_has_role(reader, srvowner, 'USAGE') OR has_server_privilege(reader, s.oid, 'USAGE'))
			THEN format('GRANT USAGE ON FOREIGN SERVER %I TO %s', s.srvname, reader) END], NULL),
	'superuser', EXISTS (SELECT FROM pg_roles u
		WHERE u.rolsuper AND pg_has_role(coalesce(nullif(umuser, 0), srvowner), u.oid, 'SET'))
	) ORDER BY umid), '[]')
FROM pg_user_mappings JOIN pg_foreign_server s ON s.oid = srvid JOIN pg_roles me ON me.rolname = current_user,
	LATERAL (SELECT CASE WHEN me.rolsuper OR umuser = 0 THEN me.oid ELSE umuser END::regrole) r(reader)
WHERE NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (s.tableoid, s.oid, 'e'))`

// createMappingSQL selects the statement that creates the mapping $1, or nothing if that has been dropped meanwhile.
const createMappingSQL = `SELECT concat((SELECT format('CREATE USER MAPPING FOR %I SERVER %I %s;', usename, srvname,
	(SELECT 'OPTIONS (' || string_agg(format('%I %L', option_name, option_value), ', ') || ')'
	FROM pg_options_to_table(umoptions))) FROM pg_user_mappings WHERE umid::bigint = $1))`

// createMappings is the part of a script that creates the mappings. Their passwords come from schemaSession, because a
// script's text appears in pg_stat_activity, and in the server's log if any of its statements fails.
const createMappings = `--
-- Name: for a foreign server; Type: USER MAPPING; Schema: -; Owner: -
--
DO $$ BEGIN
	EXECUTE current_setting('healer.user_mappings');
EXCEPTION WHEN OTHERS THEN -- its context would quote the statements
	RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM;
END $$;
`

const setMappingsSQL = `SELECT set_config('healer.user_mappings', $1, false), (SELECT set_config(name, 'off', false)
	FROM pg_settings WHERE name = 'pg_stat_statements.track_utility' AND has_parameter_privilege(name, 'SET'))`

// withoutUserMappings removes the mappings from an archive's table of contents.
func withoutUserMappings(list string) string {
	return regexp.MustCompile(`(?m)^\d+; \d+ \d+ USER MAPPING .*\n`).ReplaceAllString(list, "")
}

// readUserMappings returns the statements that create the source's mappings. It fails if one cannot be read whole.
func (r *filling) readUserMappings(ctx context.Context) (string, error) {
	source := r.Servers[r.source]
	var all []userMapping
	if err := source.JSON(ctx, &all, userMappingsSQL); err != nil {
		return "", err
	}
	var script strings.Builder
	var hidden error
	for _, m := range all {
		if len(m.Lacking) > 0 {
			hidden = Obstacles(hidden, r.hiddenMapping(m))
			continue
		}
		var create string
		err := source.Tx(ctx, []string{"search_path = ''", "ROLE " + m.Reader}, func(tx postgres.Tx) error {
			return tx.QueryRow(ctx, createMappingSQL, m.ID).Scan(&create)
		})
		if err != nil {
			return "", err
		}
		script.WriteString(create)
	}
	return script.String(), hidden
}

func (r *filling) hiddenMapping(m userMapping) error {
	hint := "as a superuser on " + r.source + ": " + strings.Join(m.Lacking, "; ")
	switch {
	case r.Fill.Restore: // the source is in recovery, and cannot be changed
		hint = "run the command with a configuration file in which the dsn of " + r.source + " names a superuser"
	case m.Superuser:
		hint = "drop the mapping on " + r.source + ", and create it again once " + r.node + " has been filled"
	}
	return codes.New("schema_unmade").On(r.source).Remedy(hint).
		Errorf("cannot copy the user mapping for %s on server %s to %s, because Healer's role may not read its options",
			m.User, m.Server, r.node)
}

// schemaSession opens a session in which the scripts of the latest dump can run.
func (r *filling) schemaSession(ctx context.Context, node string) (*pgconn.PgConn, error) {
	conn, err := r.Servers[node].Session(ctx)
	if err != nil || r.userMappings == "" {
		return conn, err
	}
	if _, err := db.Query(ctx, conn, setMappingsSQL, []byte(r.userMappings)); err != nil {
		postgres.Hangup(conn)
		return nil, postgres.Wrap(node, err)
	}
	return conn, nil
}

package survey

import (
	"context"

	"healer/config"
	"healer/internal/health"
	"healer/internal/sql/schema"
)

// primarySQL selects a health.PrimaryNeeds; $1 says whether the other nodes are to be read-only. Of the settings for a
// role and a database, the one for both outranks that for the role, and this one that for the database.
const primarySQL = `WITH overrides AS (
	SELECT setdatabase, setrole, lower(split_part(s, '=', 2)) IN ('off', 'of', 'false', 'f', 'no', 'n', '0') AS writable
	FROM pg_db_role_setting, unnest(setconfig) s WHERE split_part(s, '=', 1) = 'default_transaction_read_only'
), here AS (SELECT oid FROM pg_database WHERE datname = current_database())
SELECT jsonb_build_object('grants', ARRAY(
		SELECT format('GRANT pg_signal_backend TO %I', current_user) WHERE NOT pg_has_role('pg_signal_backend', 'USAGE')
		UNION SELECT format('GRANT ALTER SYSTEM ON PARAMETER default_transaction_read_only TO %I', current_user)
			WHERE $1 AND NOT has_parameter_privilege('default_transaction_read_only', 'ALTER SYSTEM')
		UNION SELECT format('GRANT EXECUTE ON FUNCTION pg_reload_conf() TO %I', current_user)
			WHERE $1 AND NOT has_function_privilege('pg_reload_conf()', 'EXECUTE')
		UNION SELECT sql FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid, LATERAL (VALUES
			(format('GRANT USAGE ON SCHEMA %s TO %I', relnamespace::regnamespace, current_user), has_schema_privilege(relnamespace, 'USAGE')),
			(format('GRANT SELECT, UPDATE ON SEQUENCE %s.%I TO %I', relnamespace::regnamespace, relname, current_user),
				has_sequence_privilege(seqrelid, 'SELECT') AND has_sequence_privilege(seqrelid, 'UPDATE'))) g(sql, granted)
			WHERE relpersistence <> 't' AND relnamespace::regnamespace::text <> '` + schema.JournalSchema + `'
				AND relnamespace NOT IN ` + schema.RepackSchema + ` AND NOT granted ORDER BY 1),
	'no_alter_system', $1 AND current_setting('allow_alter_system', true) = 'off',
	'databases', ARRAY(SELECT quote_ident(datname) FROM pg_database d
		WHERE $1 AND datallowconn AND NOT datistemplate AND datname NOT IN (current_database(), 'postgres')
			AND NOT EXISTS (SELECT FROM overrides WHERE setdatabase = d.oid AND setrole = 0) ORDER BY 1),
	'triggers', ARRAY(SELECT DISTINCT jsonb_build_object('name', format('%I on %s', tgname, tgrelid::regclass), 'owner', subowner::regrole)
		FROM pg_trigger, LATERAL (SELECT tgrelid UNION SELECT relid::oid FROM pg_partition_ancestors(tgrelid)) t(rel)
		JOIN pg_subscription_rel ON srrelid = rel JOIN (SELECT oid, subowner FROM pg_subscription) s ON s.oid = srsubid
		WHERE $1 AND tgenabled IN ('R', 'A') AND NOT tgisinternal AND NOT coalesce((SELECT writable FROM overrides
			WHERE setrole IN (0, subowner) AND setdatabase IN (0, (SELECT oid FROM here)) ORDER BY setrole DESC, setdatabase DESC LIMIT 1), false)
		ORDER BY 1))`

// readPrimaryNeeds reads what would keep the role of the primary from moving as it should.
func (s Survey) readPrimaryNeeds(ctx context.Context, node string, into *health.Server) error {
	readOnly := s.Config.Writers == config.WritersPrimary
	if !readOnly && s.Config.Profile != config.HandsOff {
		return nil
	}
	return s.Servers[node].JSON(ctx, &into.Primary, primarySQL, readOnly)
}

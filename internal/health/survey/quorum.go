package survey

import (
	"context"

	"healer/config"
	"healer/internal/data/server/access"
	"healer/internal/health"
	"healer/internal/rules/quorum"
	"healer/topology"
)

// commitsSQL selects a health.Commits. With remote_write a subscription confirms what it has received, and not yet applied.
const commitsSQL = `SELECT jsonb_build_object('grants', ARRAY(
		SELECT format('GRANT pg_signal_backend TO %I', current_user) WHERE NOT pg_has_role('pg_signal_backend', 'USAGE')
		UNION SELECT format('GRANT ALTER SYSTEM ON PARAMETER synchronous_standby_names TO %I', current_user)
			WHERE NOT has_parameter_privilege('synchronous_standby_names', 'ALTER SYSTEM')
		UNION SELECT format('GRANT EXECUTE ON FUNCTION pg_reload_conf() TO %I', current_user)
			WHERE NOT has_function_privilege('pg_reload_conf()', 'EXECUTE') ORDER BY 1),
	'no_fsync', NOT current_setting('fsync')::boolean,
	'opt_outs', ARRAY(SELECT jsonb_build_object('value', value, 'of', CASE
			WHEN setrole = 0 AND setdatabase = 0 THEN 'ROLE ALL'
			WHEN setrole = 0 THEN format('DATABASE %I', datname)
			WHEN setdatabase = 0 THEN format('ROLE %s', setrole::regrole)
			ELSE format('ROLE %s IN DATABASE %I', setrole::regrole, datname) END)
		FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) s, lower(split_part(s, '=', 2)) value
		WHERE split_part(s, '=', 1) = 'synchronous_commit' AND value NOT IN ('on', 'true', 'yes', '1', 'remote_apply')
			AND (setdatabase = 0 OR datname = current_database()) ORDER BY 1),
	'tables', ARRAY(SELECT format('%I.%I', nspname, relname) || CASE relpersistence WHEN 'u' THEN ' (unlogged)' ELSE '' END
		FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
		WHERE relkind = 'r' AND relpersistence <> 't' AND nspname NOT IN ('pg_catalog', 'information_schema', 'healer_ddl')
			AND (relpersistence = 'u' OR c.oid NOT IN (SELECT coalesce(part.relid::oid, t.relid)
				FROM pg_publication p, pg_get_publication_tables(p.pubname::text) t LEFT JOIN LATERAL pg_partition_tree(t.relid) part ON true
				WHERE ` + ofMeshSQL + `)) ORDER BY 1),
	` + besideTablesSQL + `)`

// readCommits reads what the promise of a quorum depends on, where there is meant to be one.
func (s Survey) readCommits(ctx context.Context, n topology.NodeState, obs topology.Observation, into *health.Commits) (err error) {
	if n.Engine != "" || s.Config.Commit != config.CommitQuorum && !quorum.ListsMesh(n, obs) {
		return nil
	}
	own, _ := s.Config.Node(n.Name)
	server := access.New(s.Servers[n.Name], own.DSN)
	if err := server.JSON(ctx, into, commitsSQL, meshPublications(n.Name, obs)); err != nil {
		return err
	}
	into.Owned, err = access.StandbyNamesOwned(ctx, server.Server, quorum.Strangers(n, obs))
	if err != nil {
		return err
	}
	value, err := server.SynchronousCommit(ctx)
	if value != "" && value != "on" && value != "remote_apply" {
		into.OptOuts = append(into.OptOuts, health.OptOut{Of: "SYSTEM", Value: value})
	}
	return err
}

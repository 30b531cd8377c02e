package member

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// foreignGrantsSQL selects the GRANT and REVOKE statements that have been run on built-in objects and on those of
// extensions, other than for Healer's role.
const foreignGrantsSQL = `WITH objects(class, id, kind, acl, usual) AS (
	SELECT tableoid, oid, 'ROUTINE', proacl, acldefault('f', proowner) FROM pg_proc
	UNION ALL SELECT tableoid, oid, 'TABLE', relacl, acldefault('r', relowner) FROM pg_class WHERE relkind <> 'S'
	UNION ALL SELECT tableoid, oid, 'SEQUENCE', relacl, acldefault('s', relowner) FROM pg_class WHERE relkind = 'S'
	UNION ALL SELECT tableoid, oid, 'SCHEMA', nspacl, acldefault('n', nspowner) FROM pg_namespace
	UNION ALL SELECT tableoid, oid, 'TYPE', typacl, acldefault('T', typowner) FROM pg_type
	UNION ALL SELECT tableoid, oid, 'LANGUAGE', lanacl, acldefault('l', lanowner) FROM pg_language
	UNION ALL SELECT tableoid, oid, 'FOREIGN DATA WRAPPER', fdwacl, acldefault('F', fdwowner)
	FROM pg_foreign_data_wrapper
)
SELECT to_jsonb(ARRAY(
	SELECT format(statement, privilege_type, kind, o.identity, coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'))
	FROM objects LEFT JOIN pg_init_privs ON (classoid, objoid, objsubid) = (class, id, 0),
		pg_identify_object(class, id, 0) o, LATERAL (
		WITH has AS (SELECT grantee, privilege_type FROM aclexplode(nullif(acl, '{}'))),
			had AS (SELECT grantee, privilege_type FROM aclexplode(nullif(coalesce(initprivs, usual), '{}')))
		SELECT 'GRANT %s ON %s %s TO %s', * FROM (TABLE has EXCEPT TABLE had) granted
		UNION ALL SELECT 'REVOKE %s ON %s %s FROM %s', * FROM (TABLE had EXCEPT TABLE has) revoked) changes(statement)
	WHERE acl IS NOT NULL AND coalesce(o.schema, o.identity) <> 'information_schema'
		AND pg_get_userbyid(grantee) <> current_user
		AND (id < 16384 OR EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, id, 'e')))
	ORDER BY 1))`

// nameLackingGrants lists those that the node still lacks after the dump. Such objects belong to a superuser, and
// PostgreSQL answers another role's GRANT or REVOKE with a mere warning.
func (r *filling) nameLackingGrants(ctx context.Context) error {
	var want, has []string
	err := errors.Join(
		r.Servers[r.source].JSON(ctx, &want, foreignGrantsSQL),
		r.Servers[r.node].JSON(ctx, &has, foreignGrantsSQL))
	if err != nil {
		return err
	}
	lacking := slices.DeleteFunc(want, func(sql string) bool { return slices.Contains(has, sql) })
	if len(lacking) > 0 {
		r.note("some privileges on %s could not be copied; as a superuser on %s: "+
			"SET healer.record_ddl = off; BEGIN READ WRITE; %s; COMMIT", r.source, r.node, strings.Join(lacking, "; "))
	}
	return nil
}

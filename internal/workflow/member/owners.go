package member

import (
	"context"
	"fmt"
	"strings"

	"healer/internal/codes"
	"healer/postgres"
)

// usedRolesSQL selects the roles that a dump of the schema names.
const usedRolesSQL = `SELECT coalesce(jsonb_agg(DISTINCT pg_get_userbyid(refobjid)), '[]') FROM pg_shdepend
	WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND refclassid = 'pg_authid'::regclass
		AND classid NOT IN ('pg_largeobject'::regclass, 'pg_extension'::regclass) AND pg_get_userbyid(refobjid) !~ '^healer_apply_'`

// missingRoles names them all. A rehearsal finds only the first of each object, and none of an object that depends on that.
func (r *filling) missingRoles(ctx context.Context) error {
	var used, missing []string
	if err := r.Servers[r.source].JSON(ctx, &used, usedRolesSQL); err != nil {
		return err
	}
	err := r.Servers[r.node].JSON(ctx, &missing, `SELECT to_jsonb(ARRAY(SELECT quote_ident(r) FROM unnest($1::text[]) r WHERE to_regrole(quote_ident(r)) IS NULL))`, used)
	if err != nil || len(missing) < 2 {
		return err
	}
	return codes.New("schema_unmade").On(r.node).
		Remedyf("create them as they are on %s; pg_dumpall --roles-only prints the SQL", r.source).
		Errorf("cannot copy the schema from %s, because these roles do not exist: %s",
			r.source, strings.Join(missing, ", "))
}

// asOwnerSQL switches to role %s if that can create the extension %s.
const asOwnerSQL = `SELECT pg_catalog.set_config('role', rolname, true) FROM pg_catalog.pg_roles WHERE rolname = %s AND pg_has_role(oid, 'SET')
	AND has_database_privilege(oid, current_database(), 'CREATE') AND (rolsuper OR EXISTS (SELECT FROM pg_available_extension_versions
		JOIN pg_available_extensions USING (name) WHERE quote_ident(name) = %s AND version = default_version AND (trusted OR NOT superuser)));
`

// withExtensionOwners lets each extension's owner create it. A dump cannot set that owner, and only the owner may update or drop it.
func (r *filling) withExtensionOwners(ctx context.Context, script string) (string, error) {
	var owners map[string]string
	err := r.Servers[r.source].JSON(ctx, &owners, `SELECT coalesce(jsonb_object_agg(quote_ident(extname), pg_get_userbyid(extowner)), '{}') FROM pg_extension`)
	return r.rewrite(script, func(sql string) string {
		rest, creates := strings.CutPrefix(sql, "\nCREATE EXTENSION IF NOT EXISTS ")
		name, _, _ := strings.Cut(rest, " WITH SCHEMA ")
		if !creates || owners[name] == "" {
			return sql
		}
		return fmt.Sprintf(asOwnerSQL, postgres.Literal(owners[name]), postgres.Literal(name)) + sql + "RESET ROLE;\n"
	}), err
}

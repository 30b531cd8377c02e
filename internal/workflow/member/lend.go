package member

import (
	"context"
	"regexp"
	"strings"

	"healer/postgres"
)

// Unless Healer's role is a superuser, PostgreSQL gives an object only to a role that may create in its schema. A dump grants that
// privilege after it has made the objects, and not at all if it has been revoked since.

// placement is a schema, and a role that owns objects in it.
type placement struct {
	Schema string `json:"schema"`
	Owner  string `json:"owner"`
}

// placementOf reads the heading of a part that sets an owner.
func placementOf(p part) (placement, bool) {
	m := regexp.MustCompile(`; Schema: (.*); Owner: (.*?)(; Tablespace: .*)?\n`).FindStringSubmatch(p.heading)
	if m == nil || !strings.Contains(p.sql, " OWNER TO ") {
		return placement{}, false
	}
	return placement{Schema: m[1], Owner: m[2]}, true
}

// unprivilegedSQL selects the pairs of the schemas $1 and the roles $2 in which the role may not create. Grants count only if $3 is set.
const unprivilegedSQL = `SELECT coalesce(jsonb_agg(p), '[]') FROM (SELECT DISTINCT * FROM unnest($1::text[], $2::text[])) p(schema, owner)
	JOIN pg_namespace n ON n.nspname = p.schema JOIN pg_roles r ON r.rolname = p.owner
	WHERE NOT pg_has_role(r.oid, n.nspowner, 'USAGE') AND NOT ($3::boolean AND has_schema_privilege(r.oid, n.oid, 'CREATE'))`

// withLentSchemas grants CREATE on its schema to each object's owner, for as long as the object is being made. granted says whether
// the node has the dump's privileges when the script begins.
func (r *filling) withLentSchemas(ctx context.Context, script string, granted bool) (string, error) {
	parts := r.schemaParts(script)
	var schemas, owners []string
	for _, p := range parts {
		if at, owned := placementOf(p); owned {
			schemas = append(schemas, at.Schema)
			owners = append(owners, at.Owner)
		}
	}
	var unprivileged []placement
	if err := r.Servers[r.source].JSON(ctx, &unprivileged, unprivilegedSQL, schemas, owners, granted); err != nil {
		return "", err
	}
	lent := map[placement]bool{}
	for _, at := range unprivileged {
		lent[at] = true
	}
	var out strings.Builder
	for _, p := range parts {
		if at, _ := placementOf(p); lent[at] {
			privilege, owner := " CREATE ON SCHEMA "+postgres.Ident(at.Schema), postgres.Ident(at.Owner)
			p.sql = "\nGRANT" + privilege + " TO " + owner + ";\n" + p.sql + "REVOKE" + privilege + " FROM " + owner + ";\n"
		}
		out.WriteString(p.heading + p.sql)
	}
	return out.String(), nil
}

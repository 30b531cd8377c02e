package owner

// UntrustedSQL selects, as JSON, the roles whose migrations Healer would apply on other nodes only as long as no table calls one
// of their functions. These are the roles that Healer can SET ROLE to, that own a table or may create one, and that are not among
// the trusted roles, $1.
const UntrustedSQL = `SELECT coalesce(jsonb_agg(rolname ORDER BY rolname), '[]') FROM pg_roles
WHERE oid IN (` + PlainSQL + `) AND rolname !~ '^pg_' AND pg_has_role(oid, 'SET') AND oid IN (
	SELECT relowner FROM pg_class WHERE relkind IN ('r', 'p') AND relpersistence <> 't'
	UNION SELECT nspowner FROM pg_namespace WHERE nspname !~ '^pg_'
	UNION SELECT a.grantee FROM pg_namespace, aclexplode(nullif(nspacl, '{}')) a WHERE a.privilege_type = 'CREATE'
	UNION SELECT datdba FROM pg_database WHERE datname = current_database())`

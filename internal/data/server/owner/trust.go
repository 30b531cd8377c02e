package owner

// UntrustedSQL selects, as JSON, the names of the roles whose migrations would be carried until one has a table call a function of
// theirs: Healer can become them, they own a table or may create one, and they are not among the trusted ones, $1.
const UntrustedSQL = `SELECT coalesce(jsonb_agg(rolname ORDER BY rolname), '[]') FROM pg_roles
WHERE oid IN (` + PlainSQL + `) AND rolname !~ '^pg_' AND pg_has_role(oid, 'SET') AND oid IN (
	SELECT relowner FROM pg_class WHERE relkind IN ('r', 'p') AND relpersistence <> 't'
	UNION SELECT nspowner FROM pg_namespace WHERE nspname !~ '^pg_'
	UNION SELECT a.grantee FROM pg_namespace, aclexplode(nullif(nspacl, '{}')) a WHERE a.privilege_type = 'CREATE'
	UNION SELECT datdba FROM pg_database WHERE datname = current_database())`

package grants

import (
	"slices"
	"strings"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// Statement is one statement and its purpose.
type Statement struct {
	Why string `json:"why"`
	SQL string `json:"sql"`
}

// Functions are the functions that Healer calls and that PostgreSQL does not allow
// everybody to call, according to system_functions.sql of 16 to 18.
func Functions() []string {
	return []string{
		"pg_show_replication_origin_status()",
		"pg_replication_origin_create(text)",
		"pg_replication_origin_drop(text)",
		"pg_replication_origin_oid(text)",
		"pg_replication_origin_progress(text, boolean)",
		"pg_replication_origin_session_setup(text)",
		"pg_replication_origin_session_reset()",
		"pg_replication_origin_session_progress(boolean)",
		"pg_replication_origin_xact_setup(pg_lsn, timestamp with time zone)",
		"pg_replication_origin_xact_reset()",
		"pg_replication_origin_advance(text, pg_lsn)",
		"pg_log_standby_snapshot()",
	}
}

// FunctionNames are the Functions without their arguments, which differ between releases: from 19 on
// pg_replication_origin_session_setup has a second, optional one.
func FunctionNames() []string {
	names := Functions()
	for i, f := range names {
		names[i], _, _ = strings.Cut(f, "(")
	}
	return names
}

// RDSReplication is the role that Amazon RDS and Aurora grant in place of the attribute REPLICATION.
const RDSReplication = "rds_replication"

// Statements are to be run by a superuser in the database of each node so that the role
// can do all that Healer does. They adapt to the database themselves. They have to be run
// again when a table or a subscription gets a new owner.
func Statements(role string) []Statement {
	r, l := schema.QuoteIdent(role), db.QuoteLiteral(role)
	return []Statement{
		{
			"The database's owner can choose these settings, and with them the code that a superuser runs",
			"SET search_path = pg_catalog, pg_temp; SET standard_conforming_strings = on",
		},
		{"What follows is for this node alone", "SET healer.record_ddl = off; SET spock.enable_ddl_replication = off"},
		{"It has to work on a node that is read-only for clients", "SET default_transaction_read_only = off; SET transaction_read_only = off"},
		{"It must not wait for other nodes", "SET synchronous_commit = local"},
		{"The role, without a password: give it one, or another way to log in, for pg_hba.conf", do(
			"IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = " + l + ") THEN CREATE ROLE " + r + "; END IF;")},
		{"To stream from slots, to make, copy and drop them", replicates(r)},
		{"Where Spock or pglogical replicates, they are administered by superusers alone", super(r, l)},
		{
			"To read and write all rows of tables that force row security, which it can decode from the WAL anyway",
			do("ALTER ROLE " + r + " BYPASSRLS; EXCEPTION WHEN insufficient_privilege THEN RAISE WARNING 'BYPASSRLS is not granted: %', SQLERRM;"),
		},
		{"To see what apply workers and walsenders do", "GRANT pg_read_all_stats TO " + r},
		{
			"To apply changes as an apply worker does: no ordinary triggers, no foreign keys",
			"GRANT SET ON PARAMETER session_replication_role TO " + r,
		},
		{"To find out where a subscription reads from, and whether it has skipped a transaction", "GRANT SELECT (subconninfo, xmin) ON pg_catalog.pg_subscription TO " + r},
		{
			"To apply under a replication origin, to leave marks, and to let slots move on",
			calls(r),
		},
		{
			"To make publications of what has to be decoded",
			do("EXECUTE pg_catalog.format('GRANT CREATE ON DATABASE %I TO " + strings.ReplaceAll(strings.ReplaceAll(r, "%", "%%"), "'", "''") + "', pg_catalog.current_database());"),
		},
		{"To disable and enable the subscriptions, to read and write what they replicate, and to publish it: the rights of the owners. To carry schema changes as an owner: its name, unless it leads to a superuser", owners(r, l)},
		{"To check the foreign keys between those tables and others: reading the columns of the keys, and locking a parent", related(r, l)},
		{"To let all sequences go on where those of the last primary have ended", numbers(r, l)},
		{"The session goes on with its own search path", "RESET search_path"},
	}
}

// replicates falls back on RDSReplication where nobody may give the attribute.
func replicates(role string) string {
	return do("ALTER ROLE " + role + " LOGIN REPLICATION INHERIT;\n" +
		" EXCEPTION WHEN insufficient_privilege THEN IF pg_catalog.to_regrole('" + RDSReplication + "') IS NULL THEN RAISE; END IF;\n" +
		" ALTER ROLE " + role + " LOGIN INHERIT; GRANT " + RDSReplication + " TO " + role + ";")
}

// super makes the role a superuser if an extension replicates. Like postgres/engine it
// assumes that for a database with such an extension and no subscription of PostgreSQL's
// own.
func super(role, name string) string {
	return do("IF EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname IN ('spock', 'pglogical')) AND NOT EXISTS (" +
		"SELECT FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid AND d.datname = pg_catalog.current_database()) THEN " +
		"ALTER ROLE " + role + " SUPERUSER; " +
		"RAISE WARNING 'role % is a superuser now: the extension that replicates this database takes no other', " + name + "; END IF;")
}

// calls grants the functions that the server has, because releases differ in them.
func calls(role string) string {
	var all []string
	for _, f := range FunctionNames() {
		all = append(all, db.QuoteLiteral(f))
	}
	return `DO $healer$
DECLARE f text;
BEGIN
 FOR f IN SELECT oid::pg_catalog.regprocedure FROM pg_catalog.pg_proc WHERE pronamespace = 'pg_catalog'::pg_catalog.regnamespace
  AND proname IN (` + strings.Join(all, ", ") + `) LOOP
  EXECUTE 'GRANT EXECUTE ON FUNCTION ' || f || ` + db.QuoteLiteral(" TO "+role) + `;
 END LOOP;
END $healer$`
}

// meshPublicationsSQL selects the names of the mesh's publications. A server does not know what its peers subscribe to, so it goes by
// its own subscriptions. If these name none of its publications, each node has names of its own, and any may be the mesh's.
const meshPublicationsSQL = `WITH named AS (SELECT pubname FROM pg_catalog.pg_publication JOIN pg_catalog.pg_subscription ON pubname = ANY (subpublications)
  JOIN pg_catalog.pg_database d ON d.oid = subdbid AND d.datname = pg_catalog.current_database())
 SELECT pubname FROM pg_catalog.pg_publication WHERE pubname IN (TABLE named) OR pubname IN ('healer', 'healer_inserts') OR NOT EXISTS (TABLE named)`

// owners grants the owners of the subscriptions, publications and replicated tables to the role. It gets their rights,
// and may become those that are not a way to become a superuser. Before the first subscription nothing is replicated, so it takes the
// owners of the tables and of the database, in which a new node gets its tables.
func owners(role, name string) string {
	grant := strings.ReplaceAll(strings.ReplaceAll(role, "%", "%%"), "'", "''")
	return `DO $healer$
DECLARE o record;
 mesh name[] := ARRAY(` + meshPublicationsSQL + `);
BEGIN
 IF (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = ` + name + `) THEN RETURN; END IF; -- it has all rights
 FOR o IN
  SELECT DISTINCT r.rolname, r.rolsuper,
   NOT EXISTS (SELECT FROM pg_catalog.pg_roles u WHERE u.rolsuper AND pg_catalog.pg_has_role(r.oid, u.oid, 'SET')) AS plain
  FROM pg_catalog.pg_roles r JOIN (
   SELECT s.subowner AS id FROM pg_catalog.pg_subscription s
    JOIN pg_catalog.pg_database d ON d.oid = s.subdbid AND d.datname = pg_catalog.current_database()
   UNION SELECT p.pubowner FROM pg_catalog.pg_publication p JOIN pg_catalog.pg_roles u ON u.oid = p.pubowner AND NOT u.rolsuper WHERE p.pubname = ANY (mesh)
   UNION SELECT c.relowner FROM pg_catalog.pg_class c JOIN pg_catalog.pg_subscription_rel sr ON sr.srrelid = c.oid
   UNION SELECT c.relowner FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    JOIN pg_catalog.pg_publication_tables p ON p.schemaname = n.nspname AND p.tablename = c.relname AND n.nspname <> '` + schema.JournalSchema + `'
    WHERE p.pubname = ANY (mesh)
   UNION SELECT u.oid FROM pg_catalog.pg_roles u, pg_catalog.pg_database d -- a server that has no peer yet
    WHERE d.datname = pg_catalog.current_database() AND NOT u.rolsuper AND u.rolname !~ '^pg_'
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_subscription WHERE subdbid = d.oid)
    AND (u.oid = d.datdba OR u.oid IN (SELECT relowner FROM pg_catalog.pg_class WHERE relkind IN ('r', 'p') AND relpersistence = 'p'))
  ) AS owned ON owned.id = r.oid AND r.rolname <> ` + name + ` ORDER BY 1
 LOOP
  IF o.rolsuper THEN
   RAISE WARNING 'role % owns what is replicated and is a superuser: give it to another owner, or Healer has the rights of all that % owns', o.rolname, o.rolname;
  END IF;
  EXECUTE pg_catalog.format('GRANT %I TO ` + grant + ` WITH INHERIT TRUE, SET %s', o.rolname, o.plain::text);
 END LOOP;
END $healer$`
}

// related grants the columns of foreign keys whose other table the role may write. FOR KEY SHARE needs UPDATE.
func related(role, name string) string {
	grant := strings.ReplaceAll(strings.ReplaceAll(role, "%", "%%"), "'", "''")
	return `DO $healer$
DECLARE k record;
BEGIN
 FOR k IN
  SELECT c.oid::pg_catalog.regclass AS name, c.relnamespace::pg_catalog.regnamespace AS schema, s.privilege, a.attname
  FROM pg_catalog.pg_constraint f, LATERAL (VALUES (f.conrelid, f.conkey, f.confrelid, 'SELECT'),
   (f.confrelid, f.confkey, f.conrelid, 'SELECT'), (f.confrelid, f.confkey, f.conrelid, 'UPDATE')) AS s(relid, columns, other, privilege)
  JOIN pg_catalog.pg_class c ON c.oid = s.relid
  JOIN pg_catalog.pg_attribute a ON a.attrelid = s.relid AND a.attnum = ANY (s.columns)
  WHERE f.contype = 'f' AND f.conparentid = 0 AND pg_catalog.has_table_privilege(` + name + `, s.other, 'DELETE')
   AND NOT pg_catalog.has_column_privilege(` + name + `, s.relid, a.attnum, s.privilege)
 LOOP
  EXECUTE pg_catalog.format('GRANT USAGE ON SCHEMA %s TO ` + grant + `; GRANT %s (%I) ON %s TO ` + grant + `', k.schema, k.privilege, k.attname, k.name);
 END LOOP;
END $healer$`
}

// numbers grants the sequences that membership in the owners has not given. A managed service may own some itself.
func numbers(role, name string) string {
	grant := strings.ReplaceAll(strings.ReplaceAll(role, "%", "%%"), "'", "''")
	return `DO $healer$
DECLARE q record;
BEGIN
 FOR q IN
  SELECT c.relnamespace::pg_catalog.regnamespace AS schema, c.relname, pg_catalog.has_schema_privilege(` + name + `, c.relnamespace, 'USAGE') AS usable,
   pg_catalog.has_sequence_privilege(` + name + `, s.seqrelid, 'SELECT') AND pg_catalog.has_sequence_privilege(` + name + `, s.seqrelid, 'UPDATE') AS granted
  FROM pg_catalog.pg_sequence s JOIN pg_catalog.pg_class c ON c.oid = s.seqrelid
  WHERE c.relpersistence <> 't' AND c.relnamespace::pg_catalog.regnamespace::text <> '` + schema.JournalSchema + `'
 LOOP
  CONTINUE WHEN q.usable AND q.granted;
  BEGIN
   IF NOT q.usable THEN EXECUTE pg_catalog.format('GRANT USAGE ON SCHEMA %s TO ` + grant + `', q.schema); END IF;
   IF NOT q.granted THEN EXECUTE pg_catalog.format('GRANT SELECT, UPDATE ON SEQUENCE %s.%I TO ` + grant + `', q.schema, q.relname); END IF;
  EXCEPTION WHEN insufficient_privilege THEN RAISE WARNING 'sequence %.% is not granted: %', q.schema, q.relname, SQLERRM;
  END;
 END LOOP;
END $healer$`
}

// Script returns the statements as a file for psql.
func Script(role string) string {
	var b strings.Builder
	for _, s := range Statements(role) {
		b.WriteString("-- " + s.Why + ".\n" + s.SQL + ";\n\n")
	}
	return strings.TrimSuffix(b.String(), "\n")
}

// Valid reports whether a role can have the name: PostgreSQL truncates long names and
// reserves some.
func Valid(role string) bool {
	return role != "" && len(role) <= 63 && !strings.HasPrefix(role, "pg_") && !strings.ContainsRune(role, 0) &&
		!slices.Contains([]string{"public", "none"}, role) && !strings.Contains(role, "$healer$")
}

func do(body string) string { return "DO $healer$ BEGIN " + body + " END $healer$" }

// Package journal replicates schema changes in order with the rows, and keeps the changes of each row in their order.
//
// Event triggers insert each DDL command into the table healer_ddl.journal and delete it again, so the record exists only in the
// WAL of its transaction. The table is published like any other. On the other nodes, a trigger on the table runs the command,
// inside the apply worker or whichever session applies the transaction instead. All of this is written in SQL, in the directory
// sql, and works without an agent. The Go code installs it and connects it to the mesh.
package journal

import (
	"embed"
	"fmt"
	"io/fs"
	"strings"

	"healer/internal/sql/db"
)

//go:embed sql/*.sql
var files embed.FS

// source concatenates the SQL files in name order. The result is the body of a PL/pgSQL block.
func source() string {
	var all strings.Builder
	names, _ := fs.Glob(files, "sql/*.sql") // the pattern is valid
	for _, name := range names {
		text, _ := files.ReadFile(name) // it has just been listed
		all.Write(text)
	}
	return all.String()
}

// Version is that of the objects which Script installs. Raise it with each change to their code.
const Version = 3

// scriptSQL installs the source %[3]s, of version %[2]d, for the role %[1]s. It first unpins and drops the event
// triggers, so that they do not fire for the installation itself.
const scriptSQL = `DO $healer$
DECLARE
	agent name := %[1]s;
	name text;
	event text;
BEGIN
IF current_setting('server_version_num')::integer < 160000 OR EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname IN ('spock', 'pglogical')) THEN
	RETURN;
ELSIF NOT (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user) THEN
	RAISE WARNING 'the event triggers are not installed: that takes a superuser';
	RETURN;
ELSIF EXISTS (SELECT FROM pg_catalog.pg_namespace n JOIN pg_catalog.pg_roles r ON r.oid = n.nspowner WHERE nspname = 'healer_ddl' AND NOT rolsuper) THEN
	RAISE 'the schema healer_ddl belongs to a role that is no superuser: drop or rename it';
END IF;
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL client_min_messages = warning;
SET LOCAL check_function_bodies = off;
SET LOCAL standard_conforming_strings = on;
IF (SELECT substring(prosrc FROM '''(\d{1,9})''')::integer > %[2]d FROM pg_proc
	WHERE oid = to_regproc('healer_ddl.version')) THEN
	RAISE WARNING 'the event triggers are left as they are, because a later version of Healer has installed them';
	RETURN;
END IF;
UPDATE pg_depend SET deptype = 'n' FROM pg_event_trigger e WHERE (classid, objid, deptype) = (e.tableoid, e.oid, 'i') AND starts_with(evtname, '_healer_ddl_');
FOR name IN SELECT evtname FROM pg_event_trigger WHERE starts_with(evtname, '_healer_ddl_') LOOP
	EXECUTE format('DROP EVENT TRIGGER %%I', name);
END LOOP;
CREATE SCHEMA IF NOT EXISTS healer_ddl;
CREATE OR REPLACE FUNCTION healer_ddl.version() RETURNS text LANGUAGE sql STABLE AS $$SELECT '%[2]d'$$;
%[3]sEND $healer$`

// Script returns the statement with which a superuser installs or upgrades the objects in a database, and allows Healer's role to
// connect them. Nothing is recorded until Mesh.Connect has run. The statement does nothing where pglogical or Spock is installed.
func Script(role string) string { return script(db.QuoteLiteral(role), source()) }

// script is Script with the role given as an SQL expression.
func script(role, source string) string { return fmt.Sprintf(scriptSQL, role, Version, source) }

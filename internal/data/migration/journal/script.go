// Package journal replicates schema changes in order with the rows.
//
// Event triggers write each DDL command into the table healer_ddl.journal and delete it again, so that it stays only in the WAL of its
// transaction. The table is published like any other. On the other nodes a trigger on it runs the command, inside the apply worker
// or whatever session applies the transaction in its place. All that is SQL, in the directory sql, and works without an agent. The Go
// code installs it and connects it to the mesh.
package journal

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"strings"

	"healer/internal/data/server/db"
)

//go:embed sql/*.sql
var files embed.FS

// source is the body of a PL/pgSQL block: the files in the order of their names.
func source() string {
	var all strings.Builder
	names, _ := fs.Glob(files, "sql/*.sql") // the pattern is valid
	for _, name := range names {
		text, _ := files.ReadFile(name) // it has just been listed
		all.Write(text)
	}
	return all.String()
}

// Version identifies the objects that Script installs.
func Version() string { return fmt.Sprintf("%.6x", sha256.Sum256([]byte(source()))) }

// scriptSQL installs the source %[3]s, of version %[2]s, for the role %[1]s. The event triggers go first, so that none fires for it.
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
FOR name IN SELECT evtname FROM pg_event_trigger WHERE starts_with(evtname, '_healer_ddl_') LOOP
	EXECUTE format('DROP EVENT TRIGGER %%I', name);
END LOOP;
CREATE SCHEMA IF NOT EXISTS healer_ddl;
CREATE OR REPLACE FUNCTION healer_ddl.version() RETURNS text LANGUAGE sql STABLE AS $$SELECT '%[2]s'$$;
%[3]sEND $healer$`

// Script is the statement by which a superuser installs or upgrades the objects in a database, and lets Healer's role connect them.
// They record nothing until Mesh.Connect has run. It does nothing where an extension replicates.
func Script(role string) string { return script(db.QuoteLiteral(role)) }

// script takes an SQL expression for the role.
func script(role string) string { return fmt.Sprintf(scriptSQL, role, Version(), source()) }

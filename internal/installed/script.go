// Package installed has the SQL that a superuser installs in each database: the schema healer_ddl and its event
// triggers. That works without an agent; the packages journal and tablelock connect it to the mesh.
//
// Each folder has one job. Its storage.sql has the tables and sequences, and the other files the functions.
// README.md follows a statement through them, and docs/internals/installed.md has the rules that they keep.
package installed

import (
	"embed"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strconv"
	"strings"

	"healer/internal/sql/db"
)

// Version is that of the objects which Script installs. Raise it with each change to their code.
const Version = 12

//go:embed install base record apply lock order roles login setup
var files embed.FS

func read(name string) string {
	text, _ := files.ReadFile(name) // the names are constants, or have just been listed
	return string(text)
}

const versionSQL = `CREATE OR REPLACE FUNCTION healer_ddl.version() RETURNS text LANGUAGE sql STABLE AS $$SELECT '%d'
$$;
`

// source returns the files as statements of a PL/pgSQL block.
func source() (functions, storage string) {
	functions = fmt.Sprintf(versionSQL, Version)
	for _, job := range []string{"base", "record", "apply", "lock", "order", "roles", "login", "setup"} {
		names, _ := fs.Glob(files, job+"/*.sql") // the pattern is valid
		for _, name := range names {
			text := "\n-- ==== " + name + "\n\n" + read(name)
			if path.Base(name) == "storage.sql" {
				storage += text
			} else {
				functions += text
			}
		}
	}
	return functions, storage
}

// unlessIntact makes the definition of each function conditional.
func unlessIntact(functions string) string {
	definition := regexp.MustCompile(`(?ms)^CREATE OR REPLACE FUNCTION healer_ddl\.(\w+)\(.*?^(END )?\$\$;$`)
	return definition.ReplaceAllString(functions, "IF NOT intact ? 'function $1' THEN\n$0 END IF;")
}

// manifestSQL selects the digests that an installation of this version has left; NULL if there are none.
func manifestSQL() string {
	return fmt.Sprintf(`SELECT CASE WHEN pg_input_is_valid(comment, 'jsonb') THEN comment::jsonb -> '%d' END
	FROM pg_proc, obj_description(oid, 'pg_proc') comment
	WHERE proname = 'version' AND pronargs = 0 AND pronamespace = to_regnamespace('healer_ddl')`, Version)
}

// DamageSQL selects the objects that are not as an installation of this version has left them, as an array of JSON.
// Any role may run it.
func DamageSQL() string {
	return `SELECT coalesce(jsonb_agg(key ORDER BY key), '[]')
		FROM jsonb_each((` + manifestSQL() + `)) was FULL JOIN jsonb_each((` + read("install/digests.sql") + `)) present
		USING (key) WHERE was.value IS DISTINCT FROM present.value`
}

// template is the installing statement, with a placeholder for Healer's role.
func template() string {
	functions, storage := source()
	return strings.NewReplacer(
		"{{.Version}}", strconv.Itoa(Version),
		"{{.Digests}}", read("install/digests.sql"),
		"{{.Manifest}}", manifestSQL(),
		"{{.Functions}}", unlessIntact(functions),
		"{{.Storage}}", storage,
	).Replace(strings.TrimSpace(read("install/script.sql")))
}

// forRole fills in the role, which is an SQL expression.
func forRole(template, role string) string { return strings.Replace(template, "{{.Agent}}", role, 1) }

// Script returns the statement with which a superuser installs, upgrades or mends the objects in a database, and allows
// Healer's role to connect them to the mesh. It does nothing where pglogical or Spock is installed.
func Script(role string) string { return forRole(template(), db.QuoteLiteral(role)) }

// OwnScript is Script for the role that runs it. It does not undo the emergency switch.
func OwnScript() string { return forRole(template(), "NULL") }

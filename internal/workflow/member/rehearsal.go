package member

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/postgres"
)

// part is a piece of SQL that succeeds or fails as a whole.
type part struct {
	sql string
	// If it is from a dump, object is the kind and the name of what it makes, and heading the comment above it.
	object, heading string
	// fault turns the server's error for this SQL into an error that explains it to the operator.
	fault func(error) error
	// dependent is set if its failure may just be a consequence of an earlier part's failure.
	dependent bool
}

// rehearse creates the schema, the publications and the settings in transactions that it rolls back, and returns all failures.
func (r *filling) rehearse(ctx context.Context) error {
	r.login, _ = r.Servers[r.node].Login(ctx)
	w, unmade := r.schemaWork(ctx)
	var own []part
	if unmade == nil && w.tables {
		var d dump
		d, unmade = r.readDump(ctx, w.bin)
		own = slices.Concat(r.schemaParts(dropOwnPublications), r.schemaParts(d.beforeRows), r.schemaParts(d.afterRows))
	}
	if unmade == nil && (!w.tables || len(r.publishing[r.source]) > 0) { // else they are in the dump
		own = append(own, publicationParts(r.node, r.publishing[r.node])...)
	}
	settings, err := r.lackingSettings(ctx)
	refused := r.try(ctx, r.node, append(own, settings...), "ROLLBACK")
	if refused != nil {
		refused = Obstacles(refused, r.missingRoles(ctx))
	}
	return Obstacles(unmade, err, r.try(ctx, r.source, publicationParts(r.source, r.publishing[r.source]), "ROLLBACK"), refused)
}

func publicationParts(node string, all []string) (parts []part) {
	for _, sql := range all {
		parts = append(parts, part{sql: sql, dependent: true, fault: func(err error) error { return bySuperuser(node, err, sql) }})
	}
	return parts
}

// schemaParts cuts a script of pg_restore at the comment above each object.
func (r *filling) schemaParts(script string) (parts []part) {
	name, kind, heading, from := "", "", "", 0
	add := func(to int) {
		name, kind, sql := name, kind, script[from:to]
		parts = append(parts, part{sql: sql, object: kind + " " + name, heading: heading, dependent: true, fault: func(err error) error { return r.schemaFault(name, kind, sql, err) }})
	}
	for _, m := range regexp.MustCompile(`(?m)^--\n-- Name: (.*); Type: ([A-Z ]+); Schema: .*\n--\n`).FindAllStringSubmatchIndex(script, -1) {
		add(m[0])
		name, kind, heading, from = script[m[2]:m[3]], script[m[4]:m[5]], script[m[0]:m[1]], m[1]
	}
	add(len(script))
	return parts
}

func (r *filling) schemaFault(name, kind, sql string, err error) error {
	f := codes.New("schema_unmade").On(r.node).
		Remedyf("as a superuser on %s: load the output of pg_dump --schema-only --no-subscriptions from %s",
			r.node, r.source).
		Errorf("cannot create %s %s: %s", strings.ToLower(kind), name, serverMessage(err))
	switch denied := postgres.Is(err, "42501"); { // insufficient_privilege
	case kind == "EXTENSION" && denied:
		f.Hint = "as a superuser on " + r.node + ": " + regexp.MustCompile(`CREATE EXTENSION [^\n]*`).FindString(sql)
	case kind == "EXTENSION":
		f.Hint = "install the extension's package on the host of " + r.node + ", and preload it if " + r.source + " does"
	case lacksRole(err):
		f.Err, f.Hint = errors.New(serverMessage(err)), "create the role as it is on "+r.source+"; pg_dumpall --roles-only prints the SQL"
	case denied && raisedBy(err, "check_can_set_role"):
		role := regexp.MustCompile(`".*"`).FindString(serverMessage(err))
		f.Hint = "if " + role + " is a superuser, load the schema yourself; otherwise, as a superuser on " + r.node + ": GRANT " + role + " TO " + postgres.Ident(r.login)
	}
	return f
}

func raisedBy(err error, routine string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Routine == routine
}

// lacksRole reports whether err is about a missing role. It checks the routine, because the SQLSTATE is the same for any
// missing object, and the message may be translated.
func lacksRole(err error) bool { return raisedBy(err, "get_role_oid") }

func serverMessage(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Message
	}
	return err.Error()
}

// try runs the parts in one transaction, which it finishes with end (COMMIT or ROLLBACK) if all succeed. Otherwise it runs
// them one by one, to find every failure.
func (r *filling) try(ctx context.Context, node string, parts []part, end string) error {
	if len(parts) == 0 {
		return nil
	}
	conn, err := r.schemaSession(ctx, node)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	exec := func(sql string) error { return conn.Exec(ctx, sql).Close() }
	var script strings.Builder
	for _, p := range parts {
		script.WriteString(p.sql + "\n;")
	}
	whole := exec("BEGIN; SET LOCAL " + postgres.LockWait + ";" + script.String() + end)
	if whole == nil || conn.IsClosed() {
		return postgres.Wrap(node, whole)
	}
	if err := exec("ROLLBACK; BEGIN; SET LOCAL " + postgres.LockWait); err != nil {
		return postgres.Wrap(node, err)
	}
	var found error
	said := map[string]bool{}
	for _, p := range parts {
		if err := exec("SAVEPOINT part"); err != nil {
			return Obstacles(found, postgres.Wrap(node, err))
		}
		failure := postgres.Wrap(node, exec(p.sql+"\n;RELEASE part"))
		if failure == nil {
			continue
		}
		if !p.dependent || found == nil || independent(failure) && !said[serverMessage(failure)] {
			found, said[serverMessage(failure)] = Obstacles(found, p.fault(failure)), true
		}
		if err := exec("ROLLBACK TO part; RELEASE part"); err != nil {
			return Obstacles(found, postgres.Wrap(node, err))
		}
	}
	if found == nil {
		return postgres.Wrap(node, whole)
	}
	return Obstacles(found, postgres.Wrap(node, exec("ROLLBACK")))
}

// independent reports whether a failure has its own cause, rather than an object that an earlier failure left missing.
func independent(err error) bool {
	return postgres.Is(err, "42501") || postgres.Is(err, "0A000") || postgres.Is(err, "58P01") || lacksRole(err) // no privilege, extension or file
}

// ownersSQL selects the owners of the tables with the schemas $1 and the names $2.
const ownersSQL = `SELECT coalesce(jsonb_agg(DISTINCT pg_get_userbyid(c.relowner)), '[]') FROM unnest($1::text[], $2::text[]) t(nsp, rel)
	JOIN pg_namespace n ON n.nspname = t.nsp JOIN pg_class c ON (c.relnamespace, c.relname) = (n.oid, t.rel)`

// ungrantedSQL selects the statements that let role $1 become each of the roles $2 that exist.
const ungrantedSQL = `SELECT coalesce(jsonb_agg(format(CASE WHEN EXISTS (SELECT FROM pg_roles u WHERE u.rolsuper AND pg_has_role(o.oid, u.oid, 'SET'))
		THEN 'on the other nodes, give the tables of %I to a role that leads to no superuser, such as %I' ELSE 'GRANT %I TO %I WITH SET TRUE' END, o.rolname, s.rolname)), '[]')
	FROM pg_roles s, pg_roles o
	WHERE s.rolname = $1 AND o.rolname = ANY ($2::text[]) AND NOT pg_has_role(s.oid, o.oid, 'SET')`

// futureRights is like rights, for the tables that the node does not have yet. An apply worker switches to the owner of each
// table.
func (r *filling) futureRights(ctx context.Context) error {
	link := r.to[r.source]
	if there, _, err := r.ownTables(ctx); err != nil || len(there) > 0 || slices.Contains(link.Options, "run_as_owner = true") {
		return err
	}
	var owners, grants []string
	schemas, tables := r.tableNames()
	if err := r.Servers[r.source].JSON(ctx, &owners, ownersSQL, schemas, tables); err != nil {
		return err
	}
	if err := r.Servers[r.node].JSON(ctx, &grants, ungrantedSQL, link.Owner, owners); err != nil || len(grants) == 0 {
		return err
	}
	return codes.New("subscription_owner").On(r.node).
		Remedyf("as a superuser on %s: %s", r.node, strings.Join(grants, "; ")).
		Errorf("role %q will own the subscriptions, "+
			"but lacks the privileges to apply changes to tables that other roles own", link.Owner)
}

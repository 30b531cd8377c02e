package member

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/server/access"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// dropAllSQL drops what a dump makes again. Extensions, publications and the schemas %s stay, because it may take a superuser to
// make them. An object goes with the one that it is part of, so each is looked up again before it is dropped.
const dropAllSQL = `SET LOCAL client_min_messages = warning; SET LOCAL search_path = ''; SET LOCAL session_replication_role = replica;
SELECT set_config('healer.kept_schemas', %s, true);
DO $$
DECLARE
	o record;
	sql text;
BEGIN
	FOR o IN
		WITH schemas AS (SELECT tableoid, * FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$|` + schema.JournalSchema + `$)')
		SELECT * FROM (
			SELECT 1, tableoid, oid FROM pg_event_trigger WHERE NOT starts_with(evtname, '_` + schema.JournalSchema + `_')
			UNION ALL SELECT 2, classid, objid FROM pg_depend WHERE (refclassid, refobjid) IN (SELECT tableoid, oid FROM schemas) AND deptype = 'n'
				AND classid NOT IN ('pg_extension'::regclass, 'pg_rewrite'::regclass, 'pg_attrdef'::regclass, 'pg_constraint'::regclass)
			UNION ALL SELECT 3, tableoid, oid FROM pg_cast UNION ALL SELECT 3, tableoid, oid FROM pg_transform
			UNION ALL SELECT 3, tableoid, oid FROM pg_foreign_server UNION ALL SELECT 3, tableoid, oid FROM pg_foreign_data_wrapper
			UNION ALL SELECT 3, tableoid, oid FROM pg_language UNION ALL SELECT 3, tableoid, oid FROM pg_am
			UNION ALL SELECT 4, tableoid, oid FROM schemas WHERE nspname <> ALL (current_setting('healer.kept_schemas')::text[])
		) objects(turn, class, id)
		WHERE id >= 16384 AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, objsubid) = (class, id, 0) AND deptype IN ('e', 'i'))
			AND NOT EXISTS (SELECT FROM pg_depend part JOIN pg_depend e ON (e.classid, e.objid, e.deptype) = (part.refclassid, part.refobjid, 'e')
				WHERE (part.classid, part.objid, part.deptype) = (class, id, 'a') AND class = 'pg_class'::regclass)
		ORDER BY turn, id
	LOOP
		SELECT format('DROP %%s %%s CASCADE', coalesce(
			'{"statistics object": "statistics", "foreign-data wrapper": "foreign data wrapper", "aggregate": "routine"}'::jsonb ->> type, type), identity)
		INTO sql FROM pg_identify_object(o.class, o.id, 0) WHERE identity IS NOT NULL;
		IF FOUND THEN
			EXECUTE sql;
		END IF;
	END LOOP;
	-- A dump grants on top of what a new object gets, and sets the default privileges last.
	FOR sql IN
		SELECT format('REVOKE %%s ON SCHEMA %%I FROM %%s CASCADE', privilege_type, nspname, coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_namespace n, aclexplode(nspacl) WHERE nspname !~ '^(pg_|information_schema$|` + schema.JournalSchema + `$)' AND pg_has_role(nspowner, 'USAGE') AND grantee <> nspowner
			AND NOT EXISTS (SELECT FROM pg_init_privs WHERE (classoid, objoid) = (n.tableoid, n.oid) AND (grantee, privilege_type) IN (SELECT i.grantee, i.privilege_type FROM aclexplode(initprivs) i))
			AND (nspname, grantee, privilege_type) <> ('public', 0, 'USAGE')
	LOOP
		EXECUTE sql;
	END LOOP;
	FOR sql IN
		SELECT format('GRANT %%s ON SCHEMA %%I TO %%s', privilege, nspname, coalesce(nullif(role, 0)::regrole::text, 'PUBLIC'))
		FROM pg_namespace, LATERAL (VALUES (nspowner, 'USAGE'), (nspowner, 'CREATE'), (CASE WHEN nspname = 'public' THEN 0::oid END, 'USAGE')) usual(role, privilege)
		WHERE nspname !~ '^(pg_|information_schema$|` + schema.JournalSchema + `$)' AND pg_has_role(nspowner, 'USAGE') AND role IS NOT NULL
			AND NOT EXISTS (SELECT FROM aclexplode(coalesce(nspacl, acldefault('n', nspowner))) WHERE (grantee, privilege_type) = (role, privilege))
	LOOP
		EXECUTE sql;
	END LOOP;
	FOR sql IN
		SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %%s %%s %%s ALL ON %%s %%s', defaclrole::regrole, 'IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace, verb,
			'{"r": "TABLES", "S": "SEQUENCES", "f": "FUNCTIONS", "T": "TYPES", "n": "SCHEMAS", "L": "LARGE OBJECTS"}'::jsonb ->> defaclobjtype::text,
			preposition || coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_default_acl, LATERAL (SELECT 'REVOKE', 'FROM ', grantee FROM aclexplode(defaclacl) UNION SELECT 'GRANT', 'TO ', grantee
			FROM aclexplode(acldefault(translate(defaclobjtype::text, 'S', 's')::"char", defaclrole)) WHERE defaclnamespace = 0) a(verb, preposition, grantee)
		ORDER BY verb DESC
	LOOP
		EXECUTE sql;
	END LOOP;
END $$`

// keptSQL names the objects that dropAllSQL leaves, as part.object does.
const keptSQL = `SELECT jsonb_agg(name) FROM (SELECT 'SCHEMA ' || nspname FROM pg_namespace UNION ALL SELECT 'PUBLICATION ' || pubname FROM pg_publication
	UNION ALL SELECT format('PUBLICATION TABLES IN SCHEMA %s %s', pubname, nspname)
	FROM pg_publication_namespace JOIN pg_publication p ON p.oid = pnpubid JOIN pg_namespace n ON n.oid = pnnspid) kept(name)`

// dumpSource dumps the schema with all that is committed, which includes the transaction that the node fails at.
func (r *replacing) dumpSource(ctx context.Context) (dump, error) {
	bin, err := findDump(ctx, r.Fill.Bin, r.state(r.source).Version/10000)
	if f, is := errors.AsType[*topology.Fault](err); is {
		f.Hint = "put pg_dump and pg_restore for the PostgreSQL version of " + r.source + " on the PATH of the agents"
		return dump{}, f
	}
	hidden, err := access.HiddenCommits(ctx, r.Servers[r.source])
	for err == nil && len(hidden) > 0 && postgres.Pause(ctx, unconfirmedFor/10) == nil {
		hidden, err = access.StillHidden(ctx, r.Servers[r.source], hidden)
	}
	if err != nil {
		return dump{}, err
	}
	return r.readDump(ctx, bin)
}

// replacement returns what turns the node's schema into the part of the dump that comes before the rows.
func (r *replacing) replacement(ctx context.Context, d dump) ([]part, error) {
	var schemas, kept []string
	if err := r.Servers[r.source].JSON(ctx, &schemas, "SELECT jsonb_agg(nspname) FROM pg_namespace"); err != nil {
		return nil, err
	}
	if err := r.Servers[r.node].JSON(ctx, &kept, keptSQL); err != nil {
		return nil, err
	}
	parts := r.schemaParts(d.beforeRows)
	for i, p := range parts {
		if slices.Contains(kept, p.object) { // settings for the next object follow the statements of this one
			parts[i].sql = strings.Join(regexp.MustCompile(`(?m)^(SET default_|ALTER SCHEMA .* OWNER TO ).*;\n`).FindAllString(p.sql, -1), "")
		}
	}
	drop := part{sql: fmt.Sprintf(dropAllSQL, db.QuoteLiteral(string(db.TextArray(schemas)))), fault: func(err error) error {
		return codes.New("schema_unmade").On(r.node).Errorf("cannot drop the node's tables and other objects to "+
			"replace them with those of %s, so the transaction was rolled back: %s", r.source, serverMessage(err))
	}}
	attached, err := r.stillAttached(ctx)
	if err != nil {
		return nil, err
	}
	updates, err := r.extensionUpdates(ctx)
	if err != nil {
		return nil, err
	}
	parts = slices.Concat(attached, updates, parts)
	if r.undo == nil {
		return append([]part{drop}, parts...), nil
	}
	before, err := r.undo(ctx)
	if err != nil {
		return nil, err
	}
	after, err := r.redo(ctx)
	return slices.Concat([]part{drop}, before, parts, after), err
}

// rehearseReplacing replaces the schema in a transaction that it rolls back. So a node that lacks a role or an extension keeps its rows.
func (r *replacing) rehearseReplacing(ctx context.Context) error {
	if err := r.noLocalReplication(ctx); err != nil {
		return err
	}
	r.login, _ = r.Servers[r.node].Login(ctx)
	d, err := r.dumpSource(ctx)
	if err != nil {
		return err
	}
	parts, err := r.replacement(ctx, d)
	if err != nil {
		return err
	}
	return r.try(ctx, r.node, append(parts, r.schemaParts(d.afterRows)...), "ROLLBACK")
}

func (r *replacing) replaceSchema(ctx context.Context) (err error) {
	r.loaded, err = r.dumpSource(ctx)
	if err != nil {
		return err
	}
	r.afterRows = r.loaded.afterRows
	parts, err := r.replacement(ctx, r.loaded)
	if err != nil {
		return err
	}
	parts = append(parts, r.schemaParts(markUnindexed)...)
	return inOrder(ctx, r.readPublished, r.nameUnreplicated, func(ctx context.Context) error { return r.try(ctx, r.node, parts, "COMMIT") })
}

// schemaUnchanged fails if the source has run DDL since its dump. What it ran before the snapshot would be in neither the dump nor the slot.
func (r *replacing) schemaUnchanged(ctx context.Context) error {
	now, err := r.dumpSource(ctx)
	if err != nil || now == r.loaded {
		return err
	}
	return codes.New("schema_changed").Conflict().Errorf("the rebuild of %[2]s must be repeated, "+
		"because the schema of its source, %[1]s, changed after it was dumped", r.source, r.node)
}

package member

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"healer/internal/codes"
)

// Publications, subscriptions and extensions outlast the replacement of a schema, but parts of them go with the
// objects that are dropped, and no dump brings those back.

// listingSQL selects the publications other than $1, and the subscriptions among $2, that list a table.
const listingSQL = `SELECT jsonb_build_object(
	'publications', ARRAY(SELECT DISTINCT pubname FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid
		WHERE pubname <> ALL ($1::text[] || '{healer,healer_inserts}') ORDER BY 1),
	'subscriptions', ARRAY(SELECT DISTINCT subname FROM pg_subscription s JOIN pg_subscription_rel ON srsubid = s.oid
		WHERE subname = ANY ($2::text[]) ORDER BY 1))`

// noLocalReplication fails if a publication or a subscription that only the node has would lose its tables. It would
// go on without an error, and carry nothing.
func (r *replacing) noLocalReplication(ctx context.Context) error {
	var dumped, outside []string
	err := r.Servers[r.source].JSON(ctx, &dumped, "SELECT to_jsonb(ARRAY(SELECT pubname FROM pg_publication))")
	if err != nil {
		return err
	}
	for _, sub := range r.target().Subscriptions {
		if sub.Provider == "" {
			outside = append(outside, sub.Name)
		}
	}
	var local struct{ Publications, Subscriptions []string }
	if err := r.Servers[r.node].JSON(ctx, &local, listingSQL, dumped, outside); err != nil {
		return err
	}
	for _, name := range local.Publications {
		// A restore is meant to undo what was published after the backup, unless the mesh depends on it.
		if !r.Fill.Restore || slices.Contains(r.back[r.source].Publications, name) {
			what := fmt.Sprintf("the list of tables of publication %q, which %s does not have", name, r.source)
			err = Obstacles(err, r.irreplaceable(what))
		}
	}
	for _, name := range local.Subscriptions {
		what := fmt.Sprintf("the list of tables of subscription %q, which reads from no known node", name)
		err = Obstacles(err, r.irreplaceable(what))
	}
	return err
}

func (r *replacing) irreplaceable(what string) error {
	return codes.New("not_empty").On(r.node).
		Remedyf("drop it on %s after SET healer.record_ddl = off, and create it again after the rebuild", r.node).
		Errorf("a rebuild would destroy %s", what)
}

// attachedSQL selects the triggers, constraints and the like of extensions' tables. pg_dump leaves them all out, even
// those that a user has added.
const attachedSQL = `SELECT coalesce(jsonb_agg(DISTINCT jsonb_build_object(
	'name', pg_describe_object(classid, objid, 0),
	'gone', format('EXISTS (SELECT FROM pg_class WHERE oid = %L) AND NOT EXISTS (SELECT FROM %s WHERE oid = %L)',
		c.oid, classid::regclass, objid))), '[]')
FROM pg_class c JOIN pg_depend ON (refclassid, refobjid, deptype) = (c.tableoid, c.oid, 'a')
WHERE classid = ANY ('{pg_trigger,pg_constraint,pg_attrdef,pg_class,pg_rewrite}'::regclass[]) AND ` + ofExtension

// stillAttached returns what fails if such an object has been dropped along with a function or a table that it uses.
func (r *replacing) stillAttached(ctx context.Context) (parts []part, _ error) {
	var attached []struct{ Name, Gone string }
	err := r.Servers[r.node].JSON(ctx, &attached, attachedSQL)
	for _, a := range attached {
		parts = append(parts, part{
			sql: "DO $$ BEGIN IF " + a.Gone + " THEN RAISE 'a part of an extension was dropped'; END IF; END $$",
			fault: func(error) error {
				return r.irreplaceable(a.Name + ", which pg_dump leaves out because the table belongs to an extension")
			},
		})
	}
	return parts, err
}

const versionsSQL = `SELECT coalesce(jsonb_object_agg(extname, extversion), '{}') FROM pg_extension`

// updatesSQL selects the statements that bring extensions from the older versions $1 to this server's.
const updatesSQL = `SELECT to_jsonb(ARRAY(SELECT format('ALTER EXTENSION %I UPDATE TO %L', extname, extversion)
	FROM pg_extension JOIN jsonb_each_text($1::text::jsonb) ON key = extname AND value <> extversion
	WHERE EXISTS (SELECT FROM pg_extension_update_paths(key)
		WHERE (source, target) = (value, extversion) AND path IS NOT NULL) ORDER BY oid))`

// extensionUpdates returns the updates of extensions that the node has missed. A dump names no versions. Servers of
// different major versions keep their own, because they ship different ones.
func (r *replacing) extensionUpdates(ctx context.Context) (parts []part, _ error) {
	if r.target().Version/10000 != r.state(r.source).Version/10000 {
		return nil, nil
	}
	var versions json.RawMessage
	if err := r.Servers[r.node].JSON(ctx, &versions, versionsSQL); err != nil {
		return nil, err
	}
	var updates []string
	err := r.Servers[r.source].JSON(ctx, &updates, updatesSQL, string(versions))
	for _, sql := range updates {
		parts = append(parts, part{sql: sql, fault: func(err error) error {
			return codes.New("schema_unmade").On(r.node).
				Remedyf("install that version on %s, and run there as a superuser: SET healer.record_ddl = off; "+
					"BEGIN READ WRITE; %s; COMMIT", r.node, sql).
				Errorf("cannot update an extension to its version on %s: %s", r.source, serverMessage(err))
		}})
	}
	return parts, err
}

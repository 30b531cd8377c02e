package member

import (
	"context"
	"fmt"

	"healer/internal/sql/db"
)

// derivedKeysSQL selects the foreign keys that PostgreSQL derives for partitions. place identifies one on any node, without its name.
const derivedKeysSQL = `WITH RECURSIVE tree(id, root) AS (
		SELECT oid, oid FROM pg_constraint WHERE contype = 'f' AND conparentid = 0
		UNION ALL SELECT oid, root FROM pg_constraint JOIN tree ON conparentid = id)
	SELECT oid, conrelid::regclass AS rel, conname::text AS name, concat_ws(' ', (pg_identify_object('pg_constraint'::regclass, root, 0)).identity,
		(pg_identify_object('pg_class'::regclass, conrelid, 0)).identity, (pg_identify_object('pg_class'::regclass, confrelid, 0)).identity) AS place
	FROM tree JOIN pg_constraint ON oid = id WHERE id <> root`

// renameKeysSQL gives those keys the names that the JSON object %s has for their places. They first make way, because they may have
// each other's names. As a replica, the session fires none of the application's event triggers.
const renameKeysSQL = `DECLARE
	names jsonb := %s;
	aside boolean;
	k record;
BEGIN
	FOREACH aside IN ARRAY ARRAY[true, false] LOOP
		FOR k IN SELECT * FROM (` + derivedKeysSQL + `) keys WHERE name <> names ->> place LOOP
			SET LOCAL session_replication_role = replica;
			CONTINUE WHEN NOT aside AND EXISTS (SELECT FROM pg_constraint WHERE conrelid = k.rel AND conname = names ->> k.place);
			EXECUTE format('ALTER TABLE ONLY %%s RENAME CONSTRAINT %%I TO %%I', k.rel, k.name, CASE WHEN aside THEN 'fkey_' || k.oid ELSE names ->> k.place END);
		END LOOP;
	END LOOP;
END`

// keyNames returns the statement that names the foreign keys of partitions as on the source; empty if it has none. A dump does not
// have these names, and a migration uses them once it has detached a partition.
func (r *filling) keyNames(ctx context.Context) (string, error) {
	var names string
	err := r.Servers[r.source].JSON(ctx, &names, `SELECT to_jsonb(coalesce(jsonb_object_agg(place, name)::text, '')) FROM (`+derivedKeysSQL+`) keys`)
	if err != nil || names == "" {
		return "", err
	}
	return "DO " + db.QuoteLiteral(fmt.Sprintf(renameKeysSQL, db.QuoteLiteral(names))) + ";\n", nil
}

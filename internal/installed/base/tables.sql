-- A table with its partitions and the tables that inherit from it.
CREATE OR REPLACE FUNCTION healer_ddl.tree(rel oid) RETURNS SETOF oid LANGUAGE sql STABLE ROWS 5 AS $$
	WITH RECURSIVE t(id) AS (SELECT rel UNION SELECT inhrelid FROM pg_inherits JOIN t ON inhparent = t.id) TABLE t
$$;

-- The publications that have a table, by name, through an ancestor, through a schema or as one of all tables.
CREATE OR REPLACE FUNCTION healer_ddl.publications_of(rel oid) RETURNS SETOF pg_publication
LANGUAGE plpgsql STABLE ROWS 2 AS $$
DECLARE
	line oid[] := rel || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(rel));
BEGIN
	RETURN QUERY SELECT p.* FROM pg_publication p WHERE pg_relation_is_publishable(rel) AND (p.puballtables
		OR p.oid IN (SELECT prpubid FROM pg_publication_rel WHERE prrelid = ANY (line))
		OR p.oid IN (
			SELECT pnpubid FROM pg_publication_namespace JOIN pg_class c ON c.relnamespace = pnnspid
			WHERE c.oid = ANY (line)));
END $$;

-- The publications of the mesh that have a table: those that its subscriptions name. Healer's own serves only to decode
-- the WAL. Agents of earlier versions do not say which these are.
CREATE OR REPLACE FUNCTION healer_ddl.mesh_publications_of(rel oid) RETURNS SETOF pg_publication
LANGUAGE sql STABLE AS $$
	SELECT p.* FROM healer_ddl.publications_of(rel) p
	JOIN healer_ddl.publications_of('healer_ddl.journal'::regclass) j ON j.oid = p.oid
	WHERE coalesce(healer_ddl.settings() -> 'publications' ? p.pubname, p.pubname <> 'healer')
$$;

CREATE OR REPLACE FUNCTION healer_ddl.is_replicated(rel oid) RETURNS boolean LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET jit = off AS $$
BEGIN
	IF EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = rel) THEN
		RETURN true;
	END IF;
	RETURN EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = ANY (
		ARRAY(SELECT healer_ddl.tree(rel)) || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(rel))));
END $$;

-- The publications to which new tables are added. Any other is not Healer's to change.
CREATE OR REPLACE FUNCTION healer_ddl.kept_publications() RETURNS SETOF pg_publication LANGUAGE sql STABLE AS $$
	SELECT * FROM healer_ddl.publications_of('healer_ddl.journal'::regclass)
	WHERE pubname = 'healer' OR coalesce(healer_ddl.settings() -> 'publications' ? pubname, true)
$$;

-- Adds a new table to the publications that have the journal, and to the subscriptions that receive it. A partition
-- goes with its root. An apply worker silently drops the rows of a table that its subscription does not list, and ALTER
-- SUBSCRIPTION ... REFRESH cannot run in a transaction, so this writes what that command would with copy_data = false.
CREATE OR REPLACE FUNCTION healer_ddl.replicate(rel regclass) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
	publication name;
	member record;
BEGIN
	FOR publication IN
		SELECT p.pubname FROM healer_ddl.kept_publications() p, pg_class c
		WHERE c.oid = rel AND NOT c.relispartition AND pg_relation_is_publishable(rel)
			AND p.oid NOT IN (SELECT oid FROM healer_ddl.publications_of(rel))
	LOOP
		EXECUTE format('ALTER PUBLICATION %I ADD TABLE ONLY %s', publication, rel);
	END LOOP;
	FOR member IN
		SELECT c.oid, (
			SELECT CASE WHEN bool_or(p.pubviaroot) THEN NOT c.relispartition ELSE c.relkind = 'r' AND count(*) > 0 END
			FROM healer_ddl.mesh_publications_of(c.oid) p) AS sent
		FROM pg_class c WHERE c.oid = ANY (ARRAY(SELECT healer_ddl.tree(rel)))
	LOOP
		IF member.sent THEN
			INSERT INTO pg_subscription_rel (srsubid, srrelid, srsubstate)
			SELECT s.id, member.oid, 'r' FROM healer_ddl.subscriptions() s
			WHERE NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = member.oid AND srsubid = s.id);
		ELSE
			DELETE FROM pg_subscription_rel
			WHERE srrelid = member.oid AND srsubid IN (SELECT id FROM healer_ddl.subscriptions());
		END IF;
	END LOOP;
END $$;

-- PostgreSQL refuses SET UNLOGGED for a table that a publication names,
-- so it leaves those that replicate() would add it to.
CREATE OR REPLACE FUNCTION healer_ddl.unpublish(rel regclass, role text) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
	publication name;
BEGIN
	FOR publication IN
		SELECT p.pubname
		FROM healer_ddl.kept_publications() p
		JOIN pg_publication_rel ON prpubid = p.oid
		JOIN pg_class c ON c.oid = prrelid
		WHERE c.oid = rel AND c.relkind = 'r' AND pg_has_role(role, c.relowner, 'USAGE')
	LOOP
		EXECUTE format('ALTER PUBLICATION %I DROP TABLE ONLY %s', publication, rel);
	END LOOP;
END $$;

-- Reports whether a table was noted as keyless, and removes the note. Unlike a SELECT, this takes no predicate lock.
CREATE OR REPLACE FUNCTION healer_ddl.forget_keyless(rel oid) RETURNS boolean
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_tidscan = on AS $$
DECLARE
	place tid;
	noted boolean;
BEGIN
	INSERT INTO healer_ddl.keyless VALUES (rel)
	ON CONFLICT (relid) DO UPDATE SET relid = rel
	RETURNING ctid, xmax <> 0 INTO place, noted;
	DELETE FROM healer_ddl.keyless WHERE ctid = place;
	RETURN noted;
END $$;

-- PostgreSQL refuses UPDATE and DELETE on a published table without a replica identity. So it has FULL for as long as
-- it has no key.
CREATE OR REPLACE FUNCTION healer_ddl.keep_identities(rel oid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	t record;
	sql text;
BEGIN
	FOR t IN
		SELECT c.oid::regclass AS rel, c.relreplident = 'f' AS keyed, pg_get_userbyid(c.relowner) AS owner
		FROM pg_class c
		WHERE c.oid = ANY (ARRAY(SELECT healer_ddl.tree(rel))) AND c.relkind = 'r' AND CASE c.relreplident
			WHEN 'n' THEN false
			WHEN 'f' THEN EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)
			ELSE pg_get_replica_identity_index(c.oid) IS NULL
				AND EXISTS (SELECT FROM healer_ddl.mesh_publications_of(c.oid) WHERE pubupdate OR pubdelete)
		END
	LOOP
		CONTINUE WHEN CASE WHEN t.keyed THEN NOT healer_ddl.forget_keyless(t.rel) END;
		sql := format('ALTER TABLE ONLY %s REPLICA IDENTITY %s',
			t.rel, CASE WHEN t.keyed THEN 'DEFAULT' ELSE 'FULL' END);
		EXECUTE sql;
		PERFORM healer_ddl.emit(
			jsonb_build_object('kind', 'statement', 'role', t.owner, 'sql', sql, 'identified', t.rel::text));
		INSERT INTO healer_ddl.keyless SELECT t.rel WHERE NOT t.keyed ON CONFLICT DO NOTHING;
	END LOOP;
END $$;

-- A table's columns with their types.
CREATE OR REPLACE FUNCTION healer_ddl.columns_of(rel oid) RETURNS jsonb LANGUAGE sql STABLE STRICT AS $$
	SELECT coalesce(jsonb_object_agg(attname, format_type(atttypid, atttypmod)), '{}') FROM pg_attribute
	WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped
$$;

-- CREATE TABLE for a table whose own statement cannot run elsewhere:
-- it has a query, or copies the shape of a temporary table.
CREATE OR REPLACE FUNCTION healer_ddl.definition(rel regclass) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT format('CREATE %sTABLE %s (%s)%s', CASE relpersistence WHEN 'u' THEN 'UNLOGGED ' END, rel,
		array_to_string(
			ARRAY(
				SELECT concat_ws(' ', quote_ident(attname), format_type(atttypid, atttypmod),
					'COLLATE ' || nullif(attcollation,
						(SELECT typcollation FROM pg_type WHERE oid = atttypid))::regcollation,
					CASE WHEN attnotnull THEN concat(
						(SELECT format('CONSTRAINT %I ', conname) FROM pg_constraint
							WHERE conrelid = rel AND contype = 'n' AND conkey = ARRAY[attnum]),
						'NOT NULL')
					END,
					(SELECT format(
							CASE attgenerated
								WHEN '' THEN 'DEFAULT %s'
								WHEN 's' THEN 'GENERATED ALWAYS AS (%s) STORED'
								ELSE 'GENERATED ALWAYS AS (%s)'
							END,
							pg_get_expr(adbin, adrelid))
						FROM pg_attrdef WHERE adrelid = rel AND adnum = attnum))
				FROM pg_attribute WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped ORDER BY attnum
			) || ARRAY(
				SELECT format('CONSTRAINT %I %s', conname, pg_get_constraintdef(oid))
				FROM pg_constraint WHERE conrelid = rel AND contype <> 'n' ORDER BY oid),
			', '),
		' WITH (' || (
			SELECT string_agg(format('%I = %L', option_name, option_value), ', ')
			FROM pg_options_to_table(reloptions)) || ')')
	FROM pg_class WHERE oid = rel
$$;

-- The tables that this node's clients may have written for the other nodes.
CREATE OR REPLACE FUNCTION healer_ddl.replicated_tables() RETURNS oid[] LANGUAGE sql STABLE AS $$
	WITH RECURSIVE t(id) AS (
		SELECT srrelid FROM pg_subscription_rel
		UNION SELECT inhrelid FROM pg_inherits JOIN t ON inhparent = t.id)
	SELECT array_agg(id) FROM t
$$;

CREATE OR REPLACE FUNCTION healer_ddl.writes_to(rel oid) RETURNS bigint LANGUAGE sql AS $$
	SELECT pg_stat_get_xact_tuples_inserted(rel) + pg_stat_get_xact_tuples_updated(rel)
		+ pg_stat_get_xact_tuples_deleted(rel)
$$;

-- How many rows the session has lately written to the catalogs that describe a table to logical decoding,
-- those rolled back included.
CREATE OR REPLACE FUNCTION healer_ddl.catalog_writes() RETURNS numeric LANGUAGE sql AS $$
	SELECT healer_ddl.writes_to('pg_class'::regclass) + healer_ddl.writes_to('pg_attribute'::regclass)
		+ healer_ddl.writes_to('pg_index'::regclass) + healer_ddl.writes_to('pg_type'::regclass)
$$;

-- Healer knows its triggers by their functions, because a table's owner can rename them.
CREATE OR REPLACE FUNCTION healer_ddl.triggers_of(function regproc) RETURNS SETOF pg_trigger LANGUAGE sql STABLE AS $$
	-- Without OFFSET, old statistics make the planner go by classid, through the triggers of all tables.
	SELECT t.* FROM (
		SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid = function OFFSET 0
	) d JOIN pg_trigger t ON t.oid = objid
	WHERE classid = 'pg_trigger'::regclass
$$;

-- Drops a table's triggers that call a function, or just the one for a column.
CREATE OR REPLACE FUNCTION healer_ddl.drop_triggers(rel regclass, function regproc, number smallint DEFAULT NULL)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	name name;
BEGIN
	FOR name IN
		SELECT tgname FROM pg_trigger WHERE tgrelid = rel AND tgfoid = function AND tgattr[0] = number IS NOT FALSE
	LOOP
		PERFORM healer_ddl.lock_here(rel, 'LOCK ONLY %s');
		EXECUTE format('DROP TRIGGER %I ON %s', name, rel);
	END LOOP;
END $$;

-- Whether a role can read all rows of a table, as pg_dump has to.
CREATE OR REPLACE FUNCTION healer_ddl.may_read(role oid, rel oid) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT has_table_privilege(r.oid, rel, 'SELECT') AND has_schema_privilege(r.oid, relnamespace, 'USAGE')
		AND (NOT relrowsecurity OR rolbypassrls OR pg_has_role(r.oid, relowner, 'USAGE'))
	FROM pg_class c, pg_roles r, pg_database
	WHERE c.oid = rel AND datname = current_database()
		AND r.oid = CASE role WHEN 'pg_database_owner'::regrole THEN datdba ELSE role END
$$;

-- Some rows that a client may write, an apply worker cannot. An agent would have to apply each such transaction, so
-- these functions remove the causes beforehand.

-- The functions that PostgreSQL calls when it stores a row, and that have no search path of their own. Those with a
-- parsed body need none, but the functions that they call may. A new default counts if rows of other nodes may arrive
-- without its column.
CREATE OR REPLACE FUNCTION healer_ddl.row_functions() RETURNS SETOF pg_proc LANGUAGE sql STABLE ROWS 5 AS $$
	WITH RECURSIVE called(id) AS (
		SELECT d.refobjid FROM pg_depend d WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid >= 16384 AND (
			d.classid = 'pg_constraint'::regclass AND (
				SELECT NOT pg_is_other_temp_schema(connamespace) AND connamespace <> pg_my_temp_schema()
				FROM pg_constraint WHERE oid = d.objid)
			OR d.classid = 'pg_class'::regclass AND (SELECT relpersistence = 'p' FROM pg_class WHERE oid = d.objid)
			OR d.classid = 'pg_attrdef'::regclass AND (
				SELECT attgenerated <> '' OR healer_ddl.all_write() AND age(e.xmin) <= 0
				FROM pg_attrdef e JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE e.oid = d.objid))
		UNION
		SELECT d.refobjid FROM called
		JOIN pg_depend d ON d.classid = 'pg_proc'::regclass AND d.objid = called.id AND d.refclassid = d.classid)
	SELECT p.* FROM pg_proc p WHERE p.oid = ANY (ARRAY(TABLE called)) AND p.prosqlbody IS NULL
		AND p.prolang IN (SELECT oid FROM pg_language WHERE lanname = 'sql' OR lanispl)
		AND NOT EXISTS (SELECT FROM unnest(p.proconfig) setting WHERE starts_with(setting, 'search_path='))
		AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e')
$$;

-- Whether a function's body seems to name a function, table or type of one of the schemas without that schema.
CREATE OR REPLACE FUNCTION healer_ddl.needs_path(body text, schemas oid[]) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (
		SELECT FROM
			regexp_matches(body,
				'(::\s*|\m(?:from|join|as)\s+)?(?<![.\w"])("[^"]+"|[[:alpha:]_][\w$]*)(\s*\()?', 'gi') word,
			LATERAL (SELECT (parse_ident(word[2], false))[1]::name) w(name)
		WHERE word[3] IS NOT NULL AND (
				SELECT bool_or(pronamespace = ANY (schemas)) AND NOT bool_or(pronamespace = 'pg_catalog'::regnamespace)
				FROM pg_proc WHERE proname = w.name)
			OR EXISTS (
				SELECT FROM pg_type
				WHERE typname = w.name AND typnamespace = ANY (schemas) AND (word[1] IS NOT NULL OR typrelid = 0)))
$$;

-- An apply worker has an empty search path, and no setting changes that. So a function that needs one gets its
-- author's, on all nodes. The schemas before its own are left out: they may be those of one tenant, and the function
-- that of all.
CREATE OR REPLACE FUNCTION healer_ddl.pin_search_paths(author jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	f record;
	path text;
	sql text;
BEGIN
	IF NOT healer_ddl.speaks_for(healer_ddl.client_role()) THEN
		RETURN;
	END IF;
	FOR f IN
		SELECT p.oid::regprocedure AS name, schemas
		FROM healer_ddl.row_functions() p,
			healer_ddl.path_of(author) whole,
			array_remove(whole[array_position(whole, p.pronamespace):], 'pg_catalog'::regnamespace::oid) schemas
		WHERE pg_has_role(author ->> 'role', p.proowner, 'USAGE') AND p.pronamespace = ANY (schemas)
			AND NOT healer_ddl.stays('pg_proc'::regclass, p.oid, 0) AND healer_ddl.needs_path(p.prosrc, schemas)
	LOOP
		CONTINUE WHEN NOT healer_ddl.claim_function(f.name);
		path := array_to_string(f.schemas::regnamespace[], ', ');
		sql := format('ALTER FUNCTION %s SET search_path = %s, pg_temp', f.name, path);
		EXECUTE sql;
		PERFORM healer_ddl.record_statement(sql, author);
		RAISE NOTICE 'healer: function % now has the search path %', f.name, path USING
			DETAIL = 'It is called when rows are stored, and the apply workers of the other nodes have no search path.';
	END LOOP;
END $$;

-- The built-in types without an equality by which apply workers would have to find rows of a table, or of any table if
-- that is NULL.
CREATE OR REPLACE FUNCTION healer_ddl.incomparable(rel oid) RETURNS SETOF regtype LANGUAGE plpgsql STABLE AS $$
DECLARE
	tables oid[] := CASE
		WHEN rel IS NULL THEN healer_ddl.replicated_tables()
		ELSE ARRAY(SELECT healer_ddl.tree(rel))
	END;
BEGIN
	RETURN QUERY WITH RECURSIVE used(id) AS (
		SELECT reltype FROM pg_class c WHERE oid = ANY (tables) AND relreplident = 'f'
			AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)
		UNION SELECT part FROM used, LATERAL (
			SELECT unnest(ARRAY[typelem, typbasetype]
				|| ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0))
			FROM pg_type WHERE oid = used.id) parts(part))
	SELECT id::regtype FROM used
	WHERE id = ANY (
			'{json,jsonpath,xml,point,lseg,path,box,polygon,line,circle,'
			'pg_snapshot,txid_snapshot,refcursor}'::regtype[]::oid[])
		AND NOT EXISTS (
			SELECT FROM pg_opclass c JOIN pg_am m ON m.oid = opcmethod
			WHERE opcintype = id AND opcdefault AND amname IN ('btree', 'hash'));
END $$;

-- Gives those types an equality: that of their text. PostgreSQL takes it from the type's default operator class. An
-- apply worker calls the function without a privilege; clients lack it, so they do not come to rely on SELECT DISTINCT
-- of such values.
CREATE OR REPLACE FUNCTION healer_ddl.compare_as_text(rel oid) RETURNS void LANGUAGE plpgsql SET jit = off AS $$
DECLARE
	type regtype;
BEGIN
	FOR type IN SELECT healer_ddl.incomparable(rel) LOOP
		EXECUTE format($sql$
			CREATE OR REPLACE FUNCTION healer_ddl.same_text(%1$s, %1$s) RETURNS boolean IMMUTABLE STRICT PARALLEL SAFE
				SET extra_float_digits = 3 RETURN $1::text COLLATE "C" = $2::text;
			CREATE OR REPLACE FUNCTION healer_ddl.text_hash(%1$s) RETURNS integer IMMUTABLE STRICT PARALLEL SAFE
				SET extra_float_digits = 3 RETURN hashtext($1::text COLLATE "C");
			CREATE OPERATOR healer_ddl.== (LEFTARG = %1$s, RIGHTARG = %1$s, FUNCTION = healer_ddl.same_text, HASHES);
			CREATE OPERATOR CLASS healer_ddl.%1$s_text_ops DEFAULT FOR TYPE %1$s USING hash AS
				OPERATOR 1 healer_ddl.==, FUNCTION 1 healer_ddl.text_hash(%1$s);
			REVOKE ALL ON FUNCTION healer_ddl.same_text(%1$s, %1$s), healer_ddl.text_hash(%1$s) FROM PUBLIC$sql$, type);
	END LOOP;
END $$;

-- The subscriptions whose run_as_owner is not as it should be. An apply worker writes as the table's owner, and refuses
-- a table that forces row security on that role. With run_as_owner it writes as the subscription's owner, which may
-- bypass it. The code of all tables then has that role's rights. So each role that can own a replicated table must be
-- one that schema.trust allows Healer's rights, and the subscription's owner must be a role of Healer's with no more
-- than those. A comment marks the subscriptions that Healer has changed.
CREATE OR REPLACE FUNCTION healer_ddl.misowned() RETURNS TABLE (subscription name, as_owner boolean)
LANGUAGE sql STABLE AS $$
	SELECT s.subname, safe
	FROM healer_ddl.subscriptions() j
	JOIN pg_subscription s ON s.oid = j.id
	JOIN pg_roles o ON o.oid = s.subowner,
	LATERAL (
		SELECT
			pg_has_role(session_user, o.oid, 'SET')
				AND NOT EXISTS (
					SELECT FROM pg_roles r
					WHERE pg_has_role(o.oid, r.oid, 'MEMBER') AND NOT r.rolsuper
						AND r.rolname <> session_user AND r.rolname !~ '^pg_' AND NOT healer_ddl.is_worker_role(r.oid)
						AND NOT coalesce(healer_ddl.settings() -> 'trust' ? r.rolname, false))
				AND (o.rolname = session_user OR healer_ddl.is_worker_role(o.oid))
				AND (SELECT rolsuper OR rolbypassrls FROM pg_roles WHERE rolname = session_user),
			obj_description(s.oid, 'pg_subscription') IS NOT DISTINCT FROM 'healer: run_as_owner'
	) t(safe, marked)
	WHERE CASE
		WHEN safe THEN NOT (s.subrunasowner AND marked) AND EXISTS (
			SELECT FROM pg_class c JOIN pg_roles r ON r.oid = relowner
			WHERE relforcerowsecurity AND relrowsecurity AND NOT (r.rolsuper OR r.rolbypassrls)
				AND healer_ddl.is_replicated(c.oid))
		ELSE marked
	END
$$;

CREATE OR REPLACE FUNCTION healer_ddl.set_run_as_owner(subscription name, as_owner boolean) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
	IF as_owner THEN
		EXECUTE (
			SELECT format('ALTER ROLE %s BYPASSRLS', j.owner::regrole)
			FROM healer_ddl.subscriptions() j JOIN pg_subscription s ON s.oid = j.id
			WHERE subname = subscription);
	END IF;
	EXECUTE format('ALTER SUBSCRIPTION %1$I SET (run_as_owner = %2$s); COMMENT ON SUBSCRIPTION %1$I IS %3$L',
		subscription, as_owner::text, CASE WHEN as_owner THEN 'healer: run_as_owner' END);
END $$;

-- For the agents, if state() says that the workers are unfit.
CREATE OR REPLACE FUNCTION healer_ddl.fit_workers() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
DECLARE
	muted boolean := healer_ddl.begin_own();
BEGIN
	PERFORM healer_ddl.compare_as_text(NULL);
	PERFORM healer_ddl.set_run_as_owner(subscription, as_owner) FROM healer_ddl.misowned();
	PERFORM healer_ddl.end_own(muted);
END $$;

-- The script of an extension runs on each node, and the rows that it has written on its author arrive as well. So a
-- table that the script writes here takes no rows until the record comes that ends the script.
CREATE OR REPLACE FUNCTION healer_ddl.drop_change() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	RETURN NULL;
END $$;

-- By replicated table, how many rows the session has lately written.
CREATE OR REPLACE FUNCTION healer_ddl.writes() RETURNS jsonb LANGUAGE sql AS $$
	SELECT jsonb_object_agg(id, healer_ddl.writes_to(id)) FROM unnest(healer_ddl.replicated_tables()) id
$$;

CREATE OR REPLACE FUNCTION healer_ddl.mute_written(before jsonb) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
	rel regclass;
BEGIN
	FOR rel IN
		SELECT c.oid FROM jsonb_each(before) JOIN pg_class c ON c.oid = key::oid
		WHERE healer_ddl.writes_to(c.oid) > value::bigint
	LOOP
		EXECUTE format('CREATE TRIGGER _healer_script BEFORE INSERT OR UPDATE OR DELETE ON %1$s
				FOR EACH ROW EXECUTE FUNCTION healer_ddl.drop_change();
			ALTER TABLE ONLY %1$s ENABLE REPLICA TRIGGER _healer_script', rel);
	END LOOP;
END $$;

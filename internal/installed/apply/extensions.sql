-- No stand-in can create an extension such as PostGIS, so a node does that as a superuser. The record may be forged. It
-- can only choose among the scripts that an administrator has installed on the host, and these are kept from any code
-- of other roles.

-- The first extension in a statement that has nothing but plain names and key words; NULL for any other statement. SET
-- SCHEMA could move a role's function into pg_catalog, and dropping plpgsql would remove the journal's guards.
CREATE OR REPLACE FUNCTION healer_ddl.extension_named(sql text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT (parse_ident(found[1]))[1] FROM unnest(ARRAY[
		'create extension (?:if not exists )?(NAME)( with)?( schema NAME| version NUMBER| cascade)*',
		'alter extension (NAME) update( to NUMBER)?',
		'drop extension (?:if exists )?(NAME)(\s*,\s*NAME)*( cascade| restrict)?']) form,
	replace(
		replace(replace(form, ' ', '\s+'), 'NAME', '(?:[a-z_]\w*|"[\w-]+")'),
		'NUMBER', '(?:''[\w.-]+''|"[\w.-]+")') pattern,
	regexp_matches(sql COLLATE "C", '^' || pattern || '$', 'i') found WHERE sql COLLATE "C" !~* '\mplpgsql\M'
$$;

-- A script may call any function, operator, type or view that somebody has put into its search path. This renames those
-- of ordinary roles, and returns the statements that undo it. No other transaction sees that. The lock waits for such
-- roles' DDL: see at_end(), run().
CREATE OR REPLACE FUNCTION healer_ddl.hide_ordinary_objects() RETURNS text LANGUAGE plpgsql SET jit = off AS $$
DECLARE
	rename text := 'UPDATE %s SET %sname = %s FROM jsonb_each_text(%L) WHERE oid = key::oid;';
	catalog text;
	prefix text;
	names jsonb;
	undo text := '';
BEGIN
	IF current_setting('transaction_isolation') <> 'read committed' THEN
		-- an older snapshot would miss some
		RAISE invalid_transaction_state USING
			MESSAGE = 'the script of an extension needs the isolation level READ COMMITTED';
	END IF;
	LOCK healer_ddl.skipped IN EXCLUSIVE MODE;
	FOR catalog, prefix IN
		VALUES ('pg_proc', 'pro'), ('pg_operator', 'opr'), ('pg_type', 'typ'), ('pg_class', 'rel')
	LOOP
		EXECUTE format(
			$sql$SELECT jsonb_object_agg(oid, %2$sname) FROM %1$s
				WHERE %2$sowner IN (SELECT oid FROM pg_roles WHERE NOT rolsuper)
					AND %2$snamespace NOT IN ('healer_ddl'::regnamespace, 'pg_toast'::regnamespace)
					AND NOT pg_is_other_temp_schema(%2$snamespace)$sql$,
			catalog, prefix) INTO names;
		EXECUTE format(rename, catalog, prefix, $sql$'healer_hidden_' || key$sql$, names);
		undo := undo || format(rename, catalog, prefix, 'value', names);
	END LOOP;
	RETURN undo;
END $$;

-- The functions by which everybody can run SQL with a superuser's rights.
CREATE OR REPLACE FUNCTION healer_ddl.open_definers() RETURNS SETOF regprocedure LANGUAGE sql STABLE AS $$
	SELECT p.oid FROM pg_proc p JOIN pg_roles r ON r.oid = proowner JOIN pg_language l ON l.oid = prolang
	WHERE prosecdef AND rolsuper AND lanname <> 'c' AND has_function_privilege('public', p.oid, 'EXECUTE')
$$;

-- Whether a record is about an extension that no ordinary role owns, and so takes a superuser.
CREATE OR REPLACE FUNCTION healer_ddl.needs_superuser(r jsonb) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT extension IS NOT NULL AND NOT EXISTS (
		SELECT FROM pg_extension JOIN pg_roles o ON o.oid = extowner WHERE extname = extension AND NOT rolsuper)
	FROM healer_ddl.extension_named(r ->> 'sql') extension WHERE healer_ddl.stand_in(current_user) IS NOT NULL
$$;

-- Runs a statement that needs_superuser(). It fails early where it can, because DDL that is rolled back to a savepoint
-- can make the WAL undecodable. Only the default version is allowed, because an older one may have known holes.
CREATE OR REPLACE FUNCTION healer_ddl.run_extension(sql text, path text) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
	extension text := healer_ddl.extension_named(sql);
	definers regprocedure[] := ARRAY(SELECT healer_ddl.open_definers());
	files record;
	opened text;
	undo text := '';
BEGIN
	IF concat(sql, ' ', path) ~* '\m(pg_temp_|pg_toast|healer_ddl)' THEN
		-- the objects of these schemas are not hidden
		RAISE insufficient_privilege USING MESSAGE = 'an extension cannot be replicated into that schema';
	ELSIF sql !~* '^drop' THEN
		SELECT * INTO files FROM pg_available_extensions WHERE name = extension;
		IF NOT FOUND THEN
			RAISE undefined_object USING
				MESSAGE = format('the files of the extension %I are not installed on this host', extension);
		ELSIF (sql ~* '^create') = (files.installed_version IS NOT NULL) THEN
			-- it exists already, or there is none to update
			RETURN;
		ELSIF EXISTS (
			SELECT FROM regexp_matches(sql, '\s(?:version|to)\s+[''"]([^''"]+)', 'gi') v
			WHERE v[1] IS DISTINCT FROM files.default_version)
		THEN
			RAISE insufficient_privilege USING
				MESSAGE = format('only version %s of the extension %I is replicated', files.default_version, extension);
		END IF;
		undo := healer_ddl.hide_ordinary_objects();
	END IF;
	PERFORM healer_ddl.run(current_user, sql, jsonb_build_object('search_path', path));
	EXECUTE undo;
	SELECT min(f::text) INTO opened FROM healer_ddl.open_definers() f WHERE f <> ALL (definers);
	IF opened IS NOT NULL THEN
		RAISE insufficient_privilege USING
			MESSAGE = format('the extension %I lets every role call %s as a superuser', extension, opened);
	END IF;
END $$;

-- ALTER TABLE is recorded with what it has done to the columns.

-- What ALTER TABLE may change of a table. An altered row of a catalog has another ctid.
CREATE OR REPLACE FUNCTION healer_ddl.shape(rel oid) RETURNS jsonb LANGUAGE sql STABLE STRICT AS $$
	SELECT jsonb_build_object(
		'name', rel::regclass::text,
		'replicated', healer_ddl.is_replicated(rel),
		'defaults', healer_ddl.constant_defaults(rel),
		'files', (
			SELECT md5(string_agg(pg_relation_filenode(id)::text, ',' ORDER BY id)) FROM healer_ddl.tree(rel) id),
		'columns', coalesce(
			jsonb_object_agg(attnum,
				jsonb_build_object('name', attname, 'type', format_type(atttypid, atttypmod), 'ctid', ctid::text)),
			'{}'))
	FROM pg_attribute WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped
$$;

-- A shape is read before ALTER TABLE has its lock.
-- This adds what other transactions have done to the columns while it was waiting.
CREATE OR REPLACE FUNCTION healer_ddl.shape_when_locked(rel oid, before jsonb, after jsonb) RETURNS jsonb
LANGUAGE sql STRICT AS $$
	SELECT jsonb_set(before, '{columns}', jsonb_strip_nulls(
		(before -> 'columns') || coalesce(jsonb_object_agg(attnum, after -> 'columns' -> attnum::text), '{}')))
	FROM pg_attribute
	WHERE attrelid = rel AND CASE
		WHEN before -> 'columns' -> attnum::text IS DISTINCT FROM after -> 'columns' -> attnum::text
			THEN NOT healer_ddl.is_own(xmin)
	END
$$;

-- DETACH PARTITION CONCURRENTLY leaves the bounds behind as a check, unless another implies them. The other nodes
-- cannot detach concurrently, so they get the table's newest check, and pass it over if they have it.
CREATE OR REPLACE FUNCTION healer_ddl.record_bounds_check(detached regclass) RETURNS uuid LANGUAGE sql STRICT AS $$
	SELECT healer_ddl.record_statement(
		format('ALTER TABLE %s ADD CONSTRAINT %I %s', detached, conname, pg_get_constraintdef(oid)),
		jsonb_set(healer_ddl.author(), '{settings}',
			(healer_ddl.author() -> 'settings') || '{"search_path": "", "standard_conforming_strings": "on"}'))
	FROM (
		SELECT oid, conname FROM pg_constraint WHERE conrelid = detached AND contype = 'c' ORDER BY oid DESC LIMIT 1
	) newest
	WHERE NOT healer_ddl.stays('pg_constraint'::regclass, oid, 0)
$$;

CREATE OR REPLACE FUNCTION healer_ddl.record_alter_table(s healer_ddl.statement, rel regclass, before jsonb)
RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	after jsonb := healer_ddl.shape(rel);
	rewritten boolean := coalesce(before -> 'files' <> after -> 'files', false);
	partition regclass := CASE WHEN healer_ddl.mentions(s.code, 'partition') THEN healer_ddl.resolve(
		healer_ddl.name_after(s.code, '\m(?:attach|detach) partition ?'), healer_ddl.author()) END;
	logged boolean := rewritten AND healer_ddl.says(s.code, 'logged', '\mset logged\M');
	unlogged boolean := rewritten AND healer_ddl.says(s.code, 'unlogged', '\mset unlogged\M');
	-- USING allows no subquery, so migrations make temporary functions for it.
	-- The other nodes get them for this statement.
	helpers regprocedure[] := ARRAY(
		SELECT oid FROM pg_proc
		WHERE healer_ddl.says(s.code, 'pg_temp', '\mtype\M.*\musing\M.*\mpg_temp') AND prokind = 'f'
			AND pronamespace = pg_my_temp_schema() AND pg_get_userbyid(proowner) = healer_ddl.client_role()
		ORDER BY oid);
	added text[];
	touched text[];
	converted jsonb;
	new regclass;
BEGIN
	before := healer_ddl.shape_when_locked(rel, before, after);
	SELECT coalesce(array_agg(a.value ->> 'name') FILTER (WHERE b.key IS NULL), '{}'),
		array_agg(coalesce(a.value, b.value) ->> 'name'),
		jsonb_object_agg(a.value ->> 'name', b.value -> 'type')
			FILTER (WHERE a.key = b.key AND rewritten AND s.code ~* '\mtype\M')
	INTO added, touched, converted
	FROM jsonb_each(after -> 'columns') a
	FULL JOIN jsonb_each(coalesce(before -> 'columns', after -> 'columns')) b ON b.key = a.key
	WHERE a.value IS DISTINCT FROM b.value;
	IF (SELECT bool_and(healer_ddl.is_local(parse_ident(rel::text) || c)) FROM unnest(touched) c) THEN
		RETURN;
	END IF;
	new := CASE
		WHEN logged OR unlogged THEN rel
		WHEN EXISTS (SELECT FROM healer_ddl.mesh_publications_of(rel)) THEN partition
	END;
	PERFORM healer_ddl.record_statement(pg_get_functiondef(h)) FROM unnest(helpers) h;
	PERFORM healer_ddl.record_statement(
		CASE
			WHEN partition IS NULL THEN s.sql
			ELSE regexp_replace(healer_ddl.with_fixed_bounds(s, partition), '\m(concurrently|finalize)$', '', 'i')
		END,
		CASE WHEN after @> '{"replicated": true}' THEN healer_ddl.about(rel, coalesce(touched, '{}')) ELSE '{}' END
			|| jsonb_build_object(
				'late', healer_ddl.describe_late(s, rel, before, after),
				'converted', converted,
				'added', added,
				'unlogged', nullif(unlogged, false),
				'logged', nullif(logged, false),
				'new', CASE WHEN new IS NOT NULL THEN ARRAY[new::text] END,
				'indexes', healer_ddl.numbered_indexes(CASE WHEN s.code ~* '\mtype\M' THEN rel ELSE partition END)));
	PERFORM healer_ddl.record_statement(
		'DROP FUNCTION ' || string_agg(regexp_replace(h::text, '^pg_temp_\d+', 'pg_temp'), ', '))
	FROM unnest(helpers) h HAVING count(*) > 0;
	PERFORM healer_ddl.record_bounds_check(partition)
	WHERE partition IS NOT NULL AND s.code ~* '\m(concurrently|finalize)$';
	PERFORM healer_ddl.replicate(new);
	-- pg_partman goes on to take it out of this node's publications, while the other nodes expect its rows
	INSERT INTO healer_ddl.pending SELECT 'detached', new WHERE new IS NOT NULL AND s.code ~* '\mdetach partition\M';
	PERFORM healer_ddl.keep_identities(id) FROM unnest(ARRAY[rel, new]) id WHERE id IS NOT NULL;
	IF logged THEN
		PERFORM healer_ddl.send_rows(rel, NULL);
	ELSIF added <> '{}' OR converted IS NOT NULL THEN
		PERFORM healer_ddl.send_computed(rel, s, ARRAY(SELECT jsonb_object_keys(converted)), added, rewritten);
	END IF;
	PERFORM healer_ddl.watch_backfills(rel, added);
END $$;

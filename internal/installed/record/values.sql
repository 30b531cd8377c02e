-- Where a statement computes values that another node would compute otherwise,
-- the author's values follow it in the journal.

-- Whether an expression of the statement may give another result on another node. It goes by names, so it errs towards
-- yes. The modifier of a type, as in numeric(10, 2), is no call.
CREATE OR REPLACE FUNCTION healer_ddl.may_vary(s healer_ddl.statement) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT s.code ~* '\m(current_\w+|localtime(stamp)?|(session_|system_)?user|ctid|xmin|tableoid'
			'|reg(class|type|role|proc\w*|namespace))\M'
		OR s.sql ~* '''\s*(now|today|tomorrow|yesterday)\M'
		OR EXISTS (SELECT FROM pg_proc WHERE provolatile <> 'i' AND proname = ANY (ARRAY(
			SELECT (parse_ident(called[1], false))[1]::name
			FROM regexp_matches(
				regexp_replace(s.code, '(\mtype |:: ?)\w+ ?\(', '(', 'gi'),
				'((?:"[^"]+")+|[[:alpha:]_][\w$]*) ?\(', 'g') called)))
$$;

-- A statement that makes or attaches a partition, with the bounds that it has got here if they are computed,
-- as from now().
CREATE OR REPLACE FUNCTION healer_ddl.with_fixed_bounds(s healer_ddl.statement, partition regclass) RETURNS text
LANGUAGE sql STABLE
SET DateStyle = 'ISO, MDY' AS $$
	SELECT coalesce((
		SELECT regexp_replace(s.sql,
			'\mfor\s+?values\M(?:''[^'']*''|[^''])*?\)(?=\s*($|partition\s+by\M|using\M|with\s*\(|tablespace\M))',
			replace(pg_get_expr(relpartbound, oid), '\', '\\'), 'i')
		FROM pg_class
		WHERE oid = partition
			AND CASE WHEN relispartition AND s.code ~* '\mfor values (from|in)\M' THEN healer_ddl.may_vary(s) END
	), s.sql)
$$;

-- An expression for the text of some columns of the row t, as a JSON array.
CREATE OR REPLACE FUNCTION healer_ddl.spelled(columns text[]) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT format('to_jsonb(ARRAY[%s]::text[])',
		string_agg(format('CASE WHEN num_nulls(t.%1$I) = 0 THEN concat(t.%1$I) END', c), ', ' ORDER BY i))
	FROM unnest(columns) WITH ORDINALITY u(c, i)
$$;

CREATE OR REPLACE FUNCTION healer_ddl.stored_columns(rel oid) RETURNS text[] LANGUAGE sql STABLE AS $$
	SELECT ARRAY(
		SELECT attname::text FROM pg_attribute
		WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
		ORDER BY attnum)
$$;

-- The columns by which a row is recognised without the computed ones: a key if there is one, or else all the others.
CREATE OR REPLACE FUNCTION healer_ddl.recognised_by(rel oid, computed text[]) RETURNS text[] LANGUAGE sql STABLE AS $$
	SELECT coalesce((
		SELECT array_agg(a.attname::text ORDER BY a.attnum)
		FROM pg_index i JOIN pg_attribute a ON a.attrelid = rel AND a.attnum = ANY (i.indkey)
		WHERE i.indrelid = rel AND i.indisunique AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL
		GROUP BY i.indexrelid, i.indisprimary
		HAVING bool_and(a.attnotnull AND a.attgenerated = '' AND a.attname <> ALL (computed))
		ORDER BY i.indisprimary DESC, i.indexrelid LIMIT 1
	), ARRAY(SELECT c FROM unnest(healer_ddl.stored_columns(rel)) c WHERE c <> ALL (computed)))
$$;

-- Sends the values of some columns of a table, or its whole rows if computed is NULL, in records of about a megabyte.
CREATE OR REPLACE FUNCTION healer_ddl.send_rows(rel regclass, computed text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	columns text[] := coalesce(computed, healer_ddl.stored_columns(rel));
	key text[] := CASE WHEN computed IS NOT NULL THEN healer_ddl.recognised_by(rel, computed) END;
	batch jsonb[] := '{}';
	size bigint := 0;
	one text;
BEGIN
	FOR one IN
		SELECT * FROM healer_ddl.run_as_owner(rel,
			format('SELECT (%s%s)::text FROM ONLY %s t',
				healer_ddl.spelled(columns),
				CASE WHEN key IS NOT NULL THEN format(' || to_jsonb(%s)', healer_ddl.row_digest(key)) END,
				rel),
			true)
	LOOP
		IF size > 1000000 THEN
			PERFORM healer_ddl.emit(jsonb_build_object('kind', 'rows', 'rows', to_jsonb(batch)));
			batch := '{}';
			size := 0;
		END IF;
		batch := array_append(batch, one::jsonb);
		size := size + octet_length(one);
	END LOOP;
	IF size > 0 THEN
		PERFORM healer_ddl.emit(jsonb_build_object('kind', 'rows', 'rows', to_jsonb(batch)));
		PERFORM healer_ddl.emit(jsonb_strip_nulls(jsonb_build_object(
			'kind', 'values', 'table', rel::text, 'columns', columns, 'key', key,
			'role', (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = rel))));
	END IF;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.row_digest(columns text[]) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT format('encode(substr(sha256(convert_to(%s::text, %L)), 1, 16), %L)',
		healer_ddl.spelled(columns), 'UTF8', 'base64')
$$;

-- A default such as now() is computed once and kept in the catalog for the rows that were there, without a rewrite.
-- Those are its values for some columns, if reading them runs no code of a user, as the check of a domain would.
CREATE OR REPLACE FUNCTION healer_ddl.missing_values(rel oid, columns text[]) RETURNS jsonb LANGUAGE sql STABLE
SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET extra_float_digits = 3 SET lc_monetary = 'C' AS $$
	SELECT coalesce(jsonb_object_agg(a.attname, a.attmissingval::text), '{}')
	FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
	WHERE a.attrelid = rel AND a.attname = ANY (columns) AND a.atthasmissing AND (t.oid < 16384 OR t.typtype = 'e')
		AND t.typname !~ '^_?reg'
$$;

-- Sends what ALTER TABLE has computed for the converted and the added columns.
CREATE OR REPLACE FUNCTION healer_ddl.send_computed(
	rel oid, s healer_ddl.statement, converted text[], added text[], rewritten boolean
) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	varies boolean := healer_ddl.may_vary(s);
	t record;
	missing jsonb;
	computed text[];
BEGIN
	FOR t IN
		SELECT oid::regclass AS rel, pg_get_userbyid(relowner) AS owner
		FROM pg_class
		WHERE oid = ANY (ARRAY(SELECT healer_ddl.tree(rel))) AND relkind = 'r'
	LOOP
		missing := healer_ddl.missing_values(t.rel, added);
		IF missing <> '{}' AND varies THEN
			PERFORM healer_ddl.emit(
				jsonb_build_object('kind', 'missing', 'role', t.owner, 'table', t.rel::text, 'values', missing));
		END IF;
		computed := ARRAY(
			SELECT attname::text FROM pg_attribute a JOIN pg_type y ON y.oid = atttypid
			WHERE attrelid = t.rel AND attgenerated = '' AND (
				attname = ANY (converted) AND varies
				OR attname = ANY (added) AND NOT missing ? attname AND CASE
					WHEN rewritten THEN atthasdef OR attidentity <> '' OR y.typdefault IS NOT NULL
					ELSE atthasmissing AND (varies OR y.typdefault IS NOT NULL)
				END)
			ORDER BY attnum);
		IF computed <> '{}' AND healer_ddl.is_replicated(t.rel) THEN
			PERFORM healer_ddl.send_rows(t.rel, computed);
		END IF;
	END LOOP;
END $$;

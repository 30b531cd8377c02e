-- Takes the values that a statement has computed on its author: see record/values.sql.

-- For the statement of take_rows(), which runs as a table's owner. A client's session gets nothing.
CREATE OR REPLACE FUNCTION healer_ddl.staged_rows() RETURNS SETOF jsonb LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT rows FROM healer_ddl.staged WHERE CASE WHEN healer_ddl.receiving() THEN healer_ddl.is_own(xmin) END
$$;

-- Wraps a statement that stores a table's rows again. The constraints that are NOT VALID are lifted for it, because old
-- rows may break them. Inherited constraints cannot be lifted for one table.
CREATE OR REPLACE FUNCTION healer_ddl.past_invalid_checks(rel regclass, statement text) RETURNS text
LANGUAGE sql STABLE AS $$
	SELECT concat_ws('; ',
		string_agg(format('ALTER TABLE %s DROP CONSTRAINT %I', rel, conname), '; '),
		statement,
		string_agg(
			format('ALTER TABLE %1$s ADD CONSTRAINT %2$I %3$s; COMMENT ON CONSTRAINT %2$I ON %1$s IS %4$L',
				rel, conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint')), '; '))
	FROM pg_constraint
	WHERE conrelid = rel AND contype IN ('c', 'n') AND NOT convalidated AND coninhcount = 0
		AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhparent = rel)
$$;

-- Gives a table the staged values. Its rows are deleted and inserted again, all at once: an UPDATE cannot set an
-- identity column, and would meet a unique value that another row is about to give up. A row that the author did not
-- have keeps what was computed here.
CREATE OR REPLACE FUNCTION healer_ddl.take_rows(r jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	rel regclass := r ->> 'table';
	columns text[] := ARRAY(SELECT jsonb_array_elements_text(r -> 'columns'));
	staged text := 'SELECT v FROM healer_ddl.staged_rows() rows, jsonb_array_elements(rows) v';
	names text;
	list text;
BEGIN
	IF (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = rel) <> r ->> 'role' THEN
		RAISE insufficient_privilege USING MESSAGE = format('%s has another owner than %s', rel, r ->> 'role');
	END IF;
	SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum),
		string_agg(
			CASE
				WHEN attname = ANY (columns)
					THEN format('(v ->> %s)::%s',
						array_position(columns, attname::text) - 1, format_type(atttypid, atttypmod))
				ELSE format('(old).%I', attname)
			END,
			', ' ORDER BY attnum)
	INTO names, list FROM pg_attribute WHERE attrelid = rel AND attname = ANY (healer_ddl.stored_columns(rel));
	IF r ? 'key' THEN
		staged := format($sql$
			WITH theirs AS (
				SELECT v, v ->> -1 AS digest, row_number() OVER (PARTITION BY (v ->> -1) COLLATE "C") AS n
				FROM (%1$s) s),
			ours AS (
				SELECT place, digest, row_number() OVER (PARTITION BY digest COLLATE "C") AS n
				FROM (SELECT t.ctid AS place, %2$s AS digest FROM ONLY %3$s t) s),
			gone AS (
				DELETE FROM ONLY %3$s t USING ours JOIN theirs USING (digest, n) WHERE t.ctid = ours.place
				RETURNING t.*::%3$s AS old, theirs.v)$sql$,
			staged, healer_ddl.row_digest(ARRAY(SELECT jsonb_array_elements_text(r -> 'key'))), rel);
		staged := format(
			'%s INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %s FROM gone WHERE (SELECT count(*) FROM gone) > 0',
			staged, rel, names, list);
	ELSE
		-- names is NULL for a table without columns
		staged := format('INSERT INTO %s %s SELECT %s FROM (%s) s',
			rel, '(' || names || ') OVERRIDING SYSTEM VALUE', list, staged);
	END IF;
	PERFORM healer_ddl.run_as_owner(rel, healer_ddl.past_invalid_checks(rel, staged), false);
	DELETE FROM healer_ddl.staged;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.take_missing_values(r jsonb) RETURNS void LANGUAGE plpgsql
SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET lc_monetary = 'C' AS $$
DECLARE
	rel regclass := r ->> 'table';
BEGIN
	IF NOT pg_has_role(r ->> 'role', (SELECT relowner FROM pg_class WHERE oid = rel), 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = format('%s does not own %s', r ->> 'role', rel);
	ELSIF EXISTS (
		SELECT FROM jsonb_each_text(r -> 'values')
		WHERE value COLLATE "C" !~* '^\{("([^"\\]|\\.)*"|(?!null[,;}])[^"{}\s]+)\}$')
	THEN
		-- the server would crash
		RAISE invalid_parameter_value USING MESSAGE = 'a default has to be an array with one value';
	END IF;
	UPDATE pg_attribute a SET attmissingval = array_in((r -> 'values' ->> here.key)::cstring, a.atttypid, a.atttypmod)
	FROM jsonb_each_text(healer_ddl.missing_values(rel, ARRAY(SELECT jsonb_object_keys(r -> 'values')))) here
	WHERE a.attrelid = rel AND a.attname = here.key AND here.value <> r -> 'values' ->> here.key;
END $$;

-- Runs the author's UPDATEs of a column, and returns by table what they have made of the rows that had NULL, as
-- send_rows() would. All that they do is rolled back. One that cannot run here is left out: on one server the late row
-- would have come just after it.
CREATE OR REPLACE FUNCTION healer_ddl.try_backfill(rel regclass, name text, updates jsonb) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
	unfilled jsonb;
	filled jsonb;
	u jsonb;
BEGIN
	SELECT jsonb_object_agg(oid, ARRAY(
		SELECT healer_ddl.run_as_owner(oid,
			format('SELECT %s FROM ONLY %s t WHERE num_nulls(t.%I) > 0',
				healer_ddl.row_digest(healer_ddl.recognised_by(oid, ARRAY[name])), oid::regclass, name),
			true))::text)
	INTO unfilled FROM pg_class WHERE oid = ANY (ARRAY(SELECT healer_ddl.tree(rel))) AND relkind = 'r';
	IF NOT EXISTS (SELECT FROM jsonb_each_text(unfilled) WHERE value <> '{}') THEN
		RETURN NULL;
	END IF;
	FOR u IN SELECT * FROM jsonb_array_elements(updates) v WHERE healer_ddl.may_become(v ->> 'role', session_user) LOOP
		BEGIN
			PERFORM healer_ddl.run(u ->> 'role', u ->> 'sql', u -> 'settings');
		EXCEPTION WHEN syntax_error_or_access_rule_violation THEN
			RAISE WARNING 'healer: an UPDATE of another node''s migration cannot run here: %', SQLERRM
				USING DETAIL = left(u ->> 'sql', 1000);
		END;
	END LOOP;
	SELECT jsonb_object_agg(key, (
		SELECT jsonb_agg(one::jsonb)
		FROM healer_ddl.run_as_owner(key::oid,
			format('SELECT (%s || to_jsonb(%s))::text FROM ONLY %s t WHERE %2$s = ANY (%4$L)',
				healer_ddl.spelled(ARRAY[name]),
				healer_ddl.row_digest(healer_ddl.recognised_by(key::oid, ARRAY[name])),
				key::oid::regclass, value),
			true) one))
	INTO filled FROM jsonb_each_text(unfilled) WHERE value <> '{}';
	RAISE SQLSTATE 'HL000';
EXCEPTION WHEN SQLSTATE 'HL000' THEN
	RETURN jsonb_strip_nulls(filled);
END $$;

-- Gives late rows what the author's UPDATEs would have, because its statement refuses them as they are. Another node
-- may do the same and get other values, so the column is marked.
CREATE OR REPLACE FUNCTION healer_ddl.backfill(r jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	rel regclass := r ->> 'table';
	c record;
	t record;
BEGIN
	PERFORM healer_ddl.run(r ->> 'role', format('LOCK %s', rel));
	FOR c IN
		SELECT attname::text, attnum, jsonb_agg(u ORDER BY i) AS updates
		FROM jsonb_array_elements(r #> '{late,backfills}') WITH ORDINALITY b(u, i)
		JOIN pg_attribute ON attrelid = rel AND attname = u ->> 'column'
		GROUP BY attname, attnum
		ORDER BY min(i)
	LOOP
		FOR t IN
			SELECT key::oid::regclass AS rel, value FROM jsonb_each(healer_ddl.try_backfill(rel, c.attname, c.updates))
		LOOP
			INSERT INTO healer_ddl.staged VALUES (t.value);
			PERFORM healer_ddl.take_rows(jsonb_build_object(
				'table', t.rel::text, 'columns', ARRAY[c.attname],
				'key', healer_ddl.recognised_by(t.rel, ARRAY[c.attname]),
				'role', pg_get_userbyid(relowner)))
			FROM pg_class WHERE oid = t.rel;
		END LOOP;
		PERFORM healer_ddl.mark(r -> 'late', rel, c.attnum) WHERE FOUND;
	END LOOP;
END $$;

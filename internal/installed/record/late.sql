-- With clients on several nodes, a node takes writes in the old shape until a statement reaches it. There the statement
-- converts them like all other rows, but the other nodes get them as they were written. So the author says what its
-- statement means for such late rows, and each node that makes it leaves marks. The agents take it from there: see
-- late.go in the package schemachange.

-- The author of a statement, its transaction, and how far each of its subscriptions had got: what comes after that is
-- late. What came before must precede the statement everywhere,
-- also on a node that returns and reads its links at different speeds.
CREATE OR REPLACE FUNCTION healer_ddl.horizon() RETURNS jsonb LANGUAGE sql AS $$
	SELECT healer_ddl.come_after(NULL) WHERE healer_ddl.all_write() AND NOT healer_ddl.withheld();
	SELECT jsonb_build_object('author', healer_ddl.node_name(), 'xid', pg_current_xact_id()::xid::text, 'seen', (
		SELECT string_agg(format('%s=%s', s.id, o.remote_lsn - '0/0'), ' ')
		FROM healer_ddl.subscriptions() s
		JOIN pg_replication_origin_status o ON o.external_id = 'pg_' || s.id))
	WHERE healer_ddl.all_write()
$$;

-- Whether a cast between two types prints the value and parses that text, in a way that no setting changes.
CREATE OR REPLACE FUNCTION healer_ddl.casts_by_text(was regtype, now regtype) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT NOT EXISTS (
			SELECT FROM pg_type
			WHERE oid IN (was, now) AND typtype <> 'e'
				AND oid <> ALL ('{text,varchar,uuid,json,jsonb,int2,int4,int8,numeric,bool}'::regtype[]))
		AND NOT EXISTS (
			SELECT FROM pg_cast WHERE castsource = was AND casttarget IN (now, 'text'::regtype) AND castmethod = 'f')
$$;

-- Whether a column's new type makes of an old value's text what the statement has made of the value, as bigint does of
-- an integer, and jsonb of a text. A USING may only cast the column.
CREATE OR REPLACE FUNCTION healer_ddl.reads_alike(s healer_ddl.statement, was text, now text) RETURNS boolean
LANGUAGE sql STABLE AS $$
	SELECT regexp_replace(s.code, '\malter (?:column )?"?(\w+)"? (?:set data )?type ([\w ."]+(?:\([\d, ]+\))?) using ?'
			|| '(?:\(?"?\1"?(?:::text)?::\2\)?|cast ?\("?\1"? as \2\)) ?(?:,|$)', '', 'gi') !~* '\musing\M'
		AND (was = now OR healer_ddl.casts_by_text(was::regtype, now::regtype)
			OR concat(was, '>', now) ~ (
				'^((smallint|integer|bigint)>(smallint|integer|bigint|numeric.*|real|double precision)'
				'|numeric.*>numeric.*'
				|| '|(text|character varying[(\d)]*)>(text|character varying[(\d)]*))$'))
$$;

-- Where the right value of a late row is, for each column that ALTER TABLE has changed: converted, on the node that has
-- written it; shipped, nowhere, because the author's values replace those that the node computes; and if that is empty,
-- on the author, where the row has got a default. It is NULL if the row is right as it is.
CREATE OR REPLACE FUNCTION healer_ddl.late_columns(s healer_ddl.statement, rel oid, before jsonb, after jsonb)
RETURNS TABLE (name text, evidence text, keyed boolean, stops boolean) LANGUAGE sql STABLE AS $$
	SELECT t.attname, CASE
			WHEN t.attgenerated <> '' THEN NULL
			WHEN b.value ->> 'name' IS DISTINCT FROM t.attname
					AND EXISTS (SELECT FROM healer_ddl.recent WHERE relid = rel AND content = to_jsonb(t.attname))
				OR (a.value -> 'type' <> b.value -> 'type'
						OR before -> 'files' <> after -> 'files' AND s.code ~* '\mtype\M')
					AND b.key IS NOT NULL AND NOT healer_ddl.reads_alike(s, b.value ->> 'type', a.value ->> 'type')
			THEN CASE WHEN healer_ddl.may_vary(s) THEN 'shipped' ELSE 'converted' END
			WHEN b.key IS NULL AND (t.atthasdef OR t.atthasmissing OR t.attidentity <> '') THEN '' END,
		t.attnum <> ALL (k.columns) IS TRUE, b.key IS NOT NULL OR t.attnotnull
	FROM jsonb_each(after -> 'columns') a LEFT JOIN jsonb_each(before -> 'columns') b ON b.key = a.key
	JOIN pg_attribute t ON t.attrelid = rel AND t.attnum = a.key::smallint,
	LATERAL (SELECT (
		SELECT indkey::smallint[] FROM pg_index
		WHERE indrelid = rel AND (indisprimary OR indisreplident)
		ORDER BY indisprimary DESC LIMIT 1
	)) k(columns)
	WHERE a.value IS DISTINCT FROM b.value
$$;

-- Whether the migration may have put the values of dropped columns somewhere else: it has written rows, or has filled a
-- column from them.
CREATE OR REPLACE FUNCTION healer_ddl.may_have_moved(rel oid, dropped text[]) RETURNS boolean LANGUAGE sql AS $$
	SELECT EXISTS (
			SELECT FROM healer_ddl.recent, unnest(dropped) c
			WHERE relid = rel AND deed = 'updated' AND strpos(lower(content ->> 'sql'), lower(c)) > 0)
		OR EXISTS (
			SELECT FROM pg_class
			WHERE oid >= 16384 AND relkind = 'r' AND relnamespace <> 'healer_ddl'::regnamespace
				AND pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid) > 0)
$$;

-- By column, a digest of the default as the WAL spells it, if that is a constant. A late row that has this value shows
-- no client that uses the column.
CREATE OR REPLACE FUNCTION healer_ddl.constant_defaults(rel oid) RETURNS jsonb LANGUAGE sql STABLE AS $$
	SELECT jsonb_object_agg(adnum, left(encode(sha256(convert_to(
		'v' || CASE
			WHEN expr IN ('true', 'false') THEN left(expr, 1)
			ELSE coalesce(replace(substring(expr FROM '^''(.*)''::[^'']+$'), '''''', ''''), expr)
		END,
		'UTF8')), 'hex'), 8))
	FROM pg_attrdef, pg_get_expr(adbin, adrelid) expr
	WHERE adrelid = rel AND expr ~ '^(true|false|[\d.]+|''([^'']|'''')*''::[^'']+)$' AND healer_ddl.all_write()
$$;

-- What ALTER TABLE means for late rows; NULL if nothing. columns is by late_columns(). rows is set if they may lose
-- something: removed, for a column or a name that is gone; moved, if that column's values may live on; unmatched, if no
-- key finds the converted row. defaults has the constant_defaults() of some dropped columns.
CREATE OR REPLACE FUNCTION healer_ddl.describe_late(s healer_ddl.statement, rel oid, before jsonb, after jsonb)
RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
	dropped text[];
	c record;
	late jsonb;
BEGIN
	IF NOT healer_ddl.all_write() OR before @> '{"replicated": true}' IS NOT TRUE THEN
		RETURN NULL;
	END IF;
	dropped := ARRAY(SELECT value ->> 'name' FROM jsonb_each(before -> 'columns') WHERE NOT after -> 'columns' ? key);
	INSERT INTO healer_ddl.recent SELECT rel, NULL, 'vacated', value -> 'name' FROM jsonb_each(before -> 'columns')
	WHERE value -> 'name' IS DISTINCT FROM after -> 'columns' -> key -> 'name';
	SELECT jsonb_object_agg(name, evidence) FILTER (WHERE keyed AND evidence IS NOT NULL) AS columns,
		bool_or(stops OR evidence IS NOT NULL) AS matters,
		bool_or(NOT keyed AND (
			evidence <> ''
			OR evidence = '' AND (healer_ddl.may_vary(s) OR before -> 'files' <> after -> 'files'))
		) AS unmatched
	INTO c FROM healer_ddl.late_columns(s, rel, before, after);
	late := jsonb_strip_nulls(jsonb_build_object('columns', c.columns, 'rows', CASE
			WHEN c.unmatched THEN 'unmatched'
			WHEN dropped <> '{}' THEN CASE WHEN healer_ddl.may_have_moved(rel, dropped) THEN 'moved' ELSE 'removed' END
			WHEN before -> 'name' <> after -> 'name' THEN 'removed' END,
		'defaults', nullif(array_to_string(ARRAY(
			SELECT before -> 'defaults' ->> key
			FROM jsonb_each(before -> 'columns') WHERE NOT after -> 'columns' ? key LIMIT 10), ' '), ''),
		'backfills', (
			SELECT jsonb_agg(content || jsonb_build_object('column', attname) ORDER BY at)
			FROM healer_ddl.recent r
			JOIN pg_attribute a ON a.attrelid = relid AND a.attnum = r.attnum AND NOT attisdropped
			WHERE relid = rel AND deed = 'updated')));
	RETURN CASE WHEN c.matters OR late <> '{}' THEN late || healer_ddl.horizon() END;
END $$;

-- Makes the marks of the Go type mark.Schema. They are replication origins, which unlike an unlogged table outlast a
-- crash. Without a table they say that a link may have stopped. The time is taken under the statement's lock, so it
-- parts this node's old rows from its new.
CREATE OR REPLACE FUNCTION healer_ddl.mark(
	late jsonb, rel oid DEFAULT 0, attnum integer DEFAULT 0, evidence text DEFAULT ''
) RETURNS void
LANGUAGE sql AS $$
	WITH made AS MATERIALIZED (
		SELECT (extract(epoch FROM clock_timestamp() - '2000-01-01 00:00+00') * 1000000)::bigint AS at)
	SELECT pg_replication_origin_create(name) FROM (
		SELECT format('healer:schema:%s:%s/%s/%s/"%s"/',
				current_database(), pg_current_xact_id()::xid, rel, attnum, peer)
			|| CASE rel
				WHEN 0 THEN '""/0/0/""/""/'
				ELSE format('"%s"/%s/0/"%s"/"%s"/',
					late ->> 'author', (late ->> 'xid')::bigint, evidence,
					concat_ws(' ', made.at, late ->> 'seen', CASE attnum WHEN 0 THEN late ->> 'defaults' END))
			END
		FROM made, jsonb_object_keys(healer_ddl.settings() -> 'nodes') peer
		WHERE peer <> healer_ddl.node_name() AND (rel = 0 OR attnum > 0 OR peer = late ->> 'author')
	) m(name) WHERE pg_replication_origin_oid(name) IS NULL
$$;

-- Leaves the marks for a statement that this node has just made. had is replicated_tables() from before a DROP.
CREATE OR REPLACE FUNCTION healer_ddl.mark_late(r jsonb, had oid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	late jsonb := r -> 'late';
	tables oid[] := ARRAY(SELECT oid FROM pg_class WHERE oid = to_regclass(r ->> 'table')
		OR oid = ANY (ARRAY(SELECT healer_ddl.tree(to_regclass(r ->> 'table')))) AND NOT relispartition);
	gone oid[] := ARRAY(SELECT id FROM unnest(had) id WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = id));
BEGIN
	PERFORM healer_ddl.mark(late) WHERE had IS NULL OR gone <> '{}';
	PERFORM healer_ddl.mark(late, id, 0, 'removed') FROM unnest(gone) id;
	PERFORM healer_ddl.mark(late, id, 0, late ->> 'rows') FROM unnest(tables) id WHERE late ? 'rows';
	PERFORM healer_ddl.mark(late, attrelid, attnum, c.value)
	FROM jsonb_each_text(late -> 'columns') c
	JOIN pg_attribute ON attrelid = ANY (tables) AND attname = c.key;
END $$;

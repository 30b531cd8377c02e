-- A migration adds a column, fills it with an UPDATE, and sets it NOT NULL. Another node has late rows that the UPDATE has never seen, and
-- only its text says what they are to get. No event trigger fires for an UPDATE, so for an hour a new column has a trigger of its own. It is
-- internal, like those of foreign keys: no dump and no comparison of schemas has it.

-- Watches the columns that a statement has added, and no longer those that are NOT NULL by now.
CREATE OR REPLACE FUNCTION healer_ddl.watch_backfills(rel regclass, added text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	number smallint;
BEGIN
	FOR number IN SELECT attnum FROM pg_attribute WHERE attrelid = rel AND attname = ANY (added) AND NOT attnotnull AND attgenerated = ''
		AND healer_ddl.all_write() AND healer_ddl.is_replicated(rel)
	LOOP
		-- The condition runs as the client, right before the function, and does what note_author() does.
		EXECUTE format($sql$CREATE TRIGGER %I BEFORE UPDATE ON %s WHEN (concat(set_config('healer_ddl.role', current_user, true),
			set_config('healer_ddl.path', current_setting('search_path'), true), set_config('healer_ddl.conforming', current_setting('standard_conforming_strings'), true)) <> '')
			EXECUTE FUNCTION healer_ddl.note_backfill(%s)$sql$, 'healer_backfill_' || number, rel, number);
		-- UPDATE OF would keep the column from being altered or dropped.
		UPDATE pg_trigger SET tgisinternal = true, tgattr = number::text::int2vector WHERE tgrelid = rel AND tgname = 'healer_backfill_' || number;
		INSERT INTO healer_ddl.recent VALUES (rel, number, 'added');
		PERFORM healer_ddl.watch_rows(rel);
	END LOOP;
	PERFORM healer_ddl.unwatch(rel, attnum) FROM pg_attribute WHERE attrelid = rel AND (attnotnull OR attisdropped) AND (rel, attnum) IN (SELECT * FROM healer_ddl.watched());
	PERFORM healer_ddl.unwatch_rows(rel) WHERE FOUND AND rel NOT IN (SELECT relid FROM healer_ddl.watched());
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.watched() RETURNS TABLE (relid oid, attnum smallint) LANGUAGE sql STABLE AS $$
	SELECT tgrelid, tgattr[0] FROM pg_depend JOIN pg_trigger t ON t.oid = objid
	WHERE refclassid = 'pg_proc'::regclass AND refobjid = 'healer_ddl.note_backfill'::regproc AND classid = 'pg_trigger'::regclass
$$;

-- Removes the trigger of a column, or all of the table. It is for a transaction that has the table's lock, or is about to take it.
CREATE OR REPLACE FUNCTION healer_ddl.unwatch(rel regclass, number smallint DEFAULT NULL) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	FOR number IN SELECT attnum FROM healer_ddl.watched() WHERE relid = rel AND attnum = coalesce(number, attnum) LOOP
		EXECUTE format('DROP TRIGGER %I ON %s', 'healer_backfill_' || number, rel);
	END LOOP;
END $$;

-- Only a superuser may switch off an internal trigger. This runs before PostgreSQL has checked who owns the table.
CREATE OR REPLACE FUNCTION healer_ddl.make_way(sql text, rel regclass, role text) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.unwatch(rel), healer_ddl.unwatch_rows(rel), healer_ddl.set_order_triggers(rel, false)
	FROM pg_class WHERE sql ~* '\mtrigger\s+all\M' AND oid = rel AND pg_has_role(role, relowner, 'USAGE')
$$;

-- Notes the UPDATEs of the column in the string that is running, if the table's owner runs it. One with parameters could not run
-- elsewhere, and one that names its rows by their key would find no late one. Those are what applications send, so they get the shortest way.
-- Unless it names a single row, the transaction goes on to say which columns it changes: see fill_row().
CREATE OR REPLACE FUNCTION healer_ddl.note_backfill() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET lc_messages = 'C' AS $$
DECLARE
	number smallint := TG_ARGV[0];
	source text;
	-- the start of a condition on the key; without a key it matches nothing
	by_key text;
	useless text;
	s healer_ddl.statement := ROW(NULL, NULL, 0);
BEGIN
	GET DIAGNOSTICS source = PG_CONTEXT;
	source := CASE WHEN strpos(source, E'\n') = 0 THEN current_query()
		ELSE substring(source FROM '^[^\n]*?\nSQL statement "(.*?)"(?:\n(?:PL/\w+ |SQL (?:statement|function|expression) ").*)?$') END;
	SELECT coalesce('\mwhere\s+\(?(\S+\.)?"?' || (SELECT regexp_replace(attname, '(\W)', '\\\1', 'g') FROM pg_index JOIN pg_attribute ON attrelid = indrelid
		AND attnum = indkey[indnkeyatts - 1] WHERE indrelid = TG_RELID AND indisprimary) || '"?\s*', '(?=x)y') INTO by_key
	FROM pg_class WHERE oid = TG_RELID AND pg_has_role(current_setting('healer_ddl.role'), relowner, 'USAGE') AND (
		SELECT bool_or(deed = 'added') AND count(*) <= 100 FROM healer_ddl.recent WHERE relid = TG_RELID AND attnum = number);
	useless := '\$\d|' || by_key || '(=|in\s*\()\s*[\d'']';
	IF (source ~* ';\s*\S|\m(select|or)\M|/\*|--' OR source !~* (by_key || '=\s*[\d''$]')) AND by_key IS NOT NULL
		AND coalesce(current_setting('healer_ddl.filling', true), '') = '' THEN
		PERFORM set_config('healer_ddl.filling', '{}', true);
	END IF;
	IF useless IS NULL OR source IS NULL OR source !~* ';\s*\S' AND source ~* useless OR source ~* '\mrollback\s+to\M' THEN
		RETURN NULL;
	END IF;
	LOOP
		s := healer_ddl.next_statement(convert_to(source, getdatabaseencoding()), s.stop, NULL);
		EXIT WHEN s.sql IS NULL;
		CONTINUE WHEN s.code !~* '^(update|with)\M' OR s.code ~* useless;
		INSERT INTO healer_ddl.recent SELECT TG_RELID, number, 'updated', healer_ddl.author() || jsonb_build_object('sql', s.sql) FROM pg_attribute a
		WHERE attrelid = TG_RELID AND a.attnum = number AND strpos(lower(s.code), lower(attname)) > 0
			AND healer_ddl.resolve(healer_ddl.name_after(s.code, '(?:^|\) ?)update ?(?:only\M ?)?'), healer_ddl.author()) = TG_RELID
			AND NOT EXISTS (SELECT FROM healer_ddl.recent r WHERE relid = TG_RELID AND r.attnum = number AND content ->> 'sql' = s.sql);
	END LOOP;
	RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.untidy() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM healer_ddl.recent WHERE at < now() - interval '1 hour')
		OR EXISTS (SELECT * FROM healer_ddl.watched() EXCEPT SELECT relid, attnum FROM healer_ddl.recent WHERE deed = 'added')
		OR EXISTS (SELECT FROM healer_ddl.idle_rows()) OR EXISTS (SELECT FROM healer_ddl.deletions WHERE at < now() - interval '1 hour')
$$;

-- Forgets what is older than an hour. No client queues behind it: a table that is in use keeps its idle trigger until the next time.
CREATE OR REPLACE FUNCTION healer_ddl.tidy() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET healer_ddl.depth = 1 AS $$
DECLARE
	w record;
BEGIN
	DELETE FROM healer_ddl.recent WHERE at < now() - interval '1 hour';
	DELETE FROM healer_ddl.deletions WHERE (relid, pid) IN (
		SELECT relid, pid FROM healer_ddl.deletions WHERE at < now() - interval '1 hour' FOR UPDATE SKIP LOCKED);
	FOR w IN SELECT * FROM healer_ddl.watched() EXCEPT SELECT relid, attnum FROM healer_ddl.recent WHERE deed = 'added'
		UNION SELECT healer_ddl.idle_rows(), 0
	LOOP
		BEGIN
			EXECUTE format('LOCK %s NOWAIT', w.relid::regclass);
			PERFORM healer_ddl.unwatch(w.relid, w.attnum::smallint);
			PERFORM healer_ddl.unwatch_rows(w.relid) WHERE w.relid NOT IN (SELECT relid FROM healer_ddl.watched());
		EXCEPTION WHEN lock_not_available THEN
		END;
	END LOOP;
END $$;

-- Runs the author's UPDATEs of a column, and returns by table what they have made of the rows that had NULL, as send_rows() would. All
-- that they do is rolled back. One that cannot run here is left out: on one server the late row would have come just after it.
CREATE OR REPLACE FUNCTION healer_ddl.try_backfill(rel regclass, name text, updates jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
	unfilled jsonb;
	filled jsonb;
	u jsonb;
BEGIN
	SELECT jsonb_object_agg(oid, ARRAY(SELECT healer_ddl.run_as_owner(oid, format('SELECT %s FROM ONLY %s t WHERE num_nulls(t.%I) > 0',
		healer_ddl.row_digest(healer_ddl.recognised_by(oid, ARRAY[name])), oid::regclass, name), true))::text)
	INTO unfilled FROM pg_class WHERE oid = ANY (ARRAY(SELECT healer_ddl.tree(rel))) AND relkind = 'r';
	IF NOT EXISTS (SELECT FROM jsonb_each_text(unfilled) WHERE value <> '{}') THEN
		RETURN NULL;
	END IF;
	FOR u IN SELECT * FROM jsonb_array_elements(updates) v WHERE healer_ddl.may_become(v ->> 'role', session_user) LOOP
		BEGIN
			PERFORM healer_ddl.run(u ->> 'role', u ->> 'sql', u -> 'settings');
		EXCEPTION WHEN syntax_error_or_access_rule_violation THEN
			RAISE WARNING 'healer: an UPDATE of another node''s migration cannot run here: %', SQLERRM USING DETAIL = left(u ->> 'sql', 1000);
		END;
	END LOOP;
	SELECT jsonb_object_agg(key, (SELECT jsonb_agg(one::jsonb) FROM healer_ddl.run_as_owner(key::oid, format('SELECT (%s || to_jsonb(%s))::text FROM ONLY %s t WHERE %2$s = ANY (%4$L)',
		healer_ddl.spelled(ARRAY[name]), healer_ddl.row_digest(healer_ddl.recognised_by(key::oid, ARRAY[name])), key::oid::regclass, value), true) one))
	INTO filled FROM jsonb_each_text(unfilled) WHERE value <> '{}';
	RAISE SQLSTATE 'HL000';
EXCEPTION WHEN SQLSTATE 'HL000' THEN
	RETURN jsonb_strip_nulls(filled);
END $$;

-- Gives late rows what the author's UPDATEs would have, because its statement refuses them as they are. Another node may do the same
-- and get other values, so the column is marked.
CREATE OR REPLACE FUNCTION healer_ddl.backfill(r jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	rel regclass := r ->> 'table';
	c record;
	t record;
BEGIN
	PERFORM healer_ddl.run(r ->> 'role', format('LOCK %s', rel));
	FOR c IN SELECT attname::text, attnum, jsonb_agg(u ORDER BY i) AS updates FROM jsonb_array_elements(r #> '{late,backfills}') WITH ORDINALITY b(u, i)
		JOIN pg_attribute ON attrelid = rel AND attname = u ->> 'column' GROUP BY attname, attnum ORDER BY min(i)
	LOOP
		FOR t IN SELECT key::oid::regclass AS rel, value FROM jsonb_each(healer_ddl.try_backfill(rel, c.attname, c.updates)) LOOP
			INSERT INTO healer_ddl.staged VALUES (t.value);
			PERFORM healer_ddl.take_rows(jsonb_build_object('table', t.rel::text, 'columns', ARRAY[c.attname], 'key', healer_ddl.recognised_by(t.rel, ARRAY[c.attname]),
				'role', pg_get_userbyid(relowner))) FROM pg_class WHERE oid = t.rel;
		END LOOP;
		PERFORM healer_ddl.mark(r -> 'late', rel, c.attnum) WHERE FOUND;
	END LOOP;
END $$;

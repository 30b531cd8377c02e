-- A migration adds a column, fills it with an UPDATE, and sets it NOT NULL. Another node has late rows that the UPDATE
-- has never seen, and only its text says what they are to get. No event trigger fires for an UPDATE, so for an hour a
-- new column has a trigger of its own. It is internal, like those of foreign keys:
-- no dump and no comparison of schemas has it.

-- Watches the columns that a statement has added, and no longer those that are NOT NULL by now.
CREATE OR REPLACE FUNCTION healer_ddl.watch_backfills(rel regclass, added text[]) RETURNS void LANGUAGE plpgsql
SET enable_seqscan = off SET jit = off AS $$
DECLARE
	number smallint;
BEGIN
	FOR number IN
		SELECT attnum FROM pg_attribute
		WHERE attrelid = rel AND attname = ANY (added) AND NOT attnotnull AND attgenerated = ''
			AND healer_ddl.all_write() AND healer_ddl.is_replicated(rel) AND NOT healer_ddl.switched_off()
	LOOP
		-- The condition runs as the client, right before the function, and does what note_author() does.
		EXECUTE format($sql$CREATE TRIGGER %I BEFORE UPDATE ON %s
			WHEN (concat(
				set_config('healer_ddl.role', current_user, true),
				set_config('healer_ddl.path', current_setting('search_path'), true),
				set_config('healer_ddl.conforming', current_setting('standard_conforming_strings'), true)) <> '')
			EXECUTE FUNCTION healer_ddl.note_backfill(%s)$sql$, 'healer_backfill_' || number, rel, number);
		-- UPDATE OF would keep the column from being altered or dropped.
		UPDATE pg_trigger SET tgisinternal = true, tgattr = number::text::int2vector
		WHERE tgrelid = rel AND tgname = 'healer_backfill_' || number;
		INSERT INTO healer_ddl.recent VALUES (rel, number, 'added');
		PERFORM healer_ddl.watch_rows(rel);
	END LOOP;
	PERFORM healer_ddl.unwatch(rel, attnum)
	FROM pg_trigger JOIN pg_attribute ON (attrelid, attnum) = (rel, tgattr[0])
	WHERE tgrelid = rel AND tgfoid = 'healer_ddl.note_backfill'::regproc AND (attnotnull OR attisdropped);
	PERFORM healer_ddl.unwatch_rows(rel) WHERE FOUND AND rel NOT IN (SELECT relid FROM healer_ddl.watched());
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.watched() RETURNS TABLE (relid oid, attnum smallint) LANGUAGE sql STABLE AS $$
	SELECT tgrelid, tgattr[0] FROM healer_ddl.triggers_of('healer_ddl.note_backfill')
$$;

-- Removes the trigger of a column, or all of the table. It is for a transaction that has the table's lock, or is about
-- to take it.
CREATE OR REPLACE FUNCTION healer_ddl.unwatch(rel regclass, number smallint DEFAULT NULL) RETURNS void
LANGUAGE sql AS $$
	SELECT healer_ddl.drop_triggers(rel, 'healer_ddl.note_backfill', number)
$$;

-- Only a superuser may switch off an internal trigger. This runs before PostgreSQL has checked who owns the table.
CREATE OR REPLACE FUNCTION healer_ddl.make_way(sql text, rel regclass, role text) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.unwatch(rel), healer_ddl.unwatch_rows(rel), healer_ddl.set_order_triggers(rel, false)
	FROM pg_class
	WHERE healer_ddl.says(sql, 'trigger', '\mtrigger\s+all\M') AND oid = rel AND pg_has_role(role, relowner, 'USAGE')
$$;

-- Notes the UPDATEs of the column in the string that is running, if the table's owner runs it. One with parameters
-- could not run elsewhere, and one that names its rows by their key would find no late one. Those are what applications
-- send, so they get the shortest way. Unless it names a single row, the transaction goes on to say which columns it
-- changes: see fill_row().
CREATE OR REPLACE FUNCTION healer_ddl.note_backfill() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET lc_messages = 'C' AS $$
DECLARE
	caller jsonb := healer_ddl.caller();
	number smallint := TG_ARGV[0];
	context text;
	source text;
	string bytea;
	-- the start of a condition on the key; without a key it matches nothing
	by_key text;
	useless text;
	s healer_ddl.statement := ROW(NULL, NULL, 0);
BEGIN
	GET DIAGNOSTICS context = PG_CONTEXT;
	source := CASE
		WHEN strpos(context, E'\n') = 0 THEN current_query()
		ELSE substring(context
			FROM '^[^\n]*?\nSQL statement "(.*?)"(?:\n(?:PL/\w+ |SQL (?:statement|function|expression) ").*)?$')
	END;
	SELECT coalesce(
		'\mwhere\s+\(?(\S+\.)?"?' || (
			SELECT regexp_replace(attname, '(\W)', '\\\1', 'g')
			FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[indnkeyatts - 1]
			WHERE indrelid = TG_RELID AND indisprimary
		) || '"?\s*',
		'(?=x)y')
	INTO by_key
	FROM pg_class
	WHERE oid = TG_RELID AND pg_has_role(caller ->> 'role', relowner, 'USAGE') AND (
		SELECT bool_or(deed = 'added') AND count(*) <= 100 FROM healer_ddl.recent
		WHERE relid = TG_RELID AND attnum = number);
	useless := '\$\d|' || by_key || '(=|in\s*\()\s*[\d'']';
	IF (source ~* ';\s*\S|\m(select|or)\M|/\*|--' OR source !~* (by_key || '=\s*[\d''$]')) AND by_key IS NOT NULL THEN
		PERFORM healer_ddl.begin_filling(TG_RELID);
	END IF;
	IF useless IS NULL OR source IS NULL OR source !~* ';\s*\S' AND source ~* useless OR source ~* '\mrollback\s+to\M'
	THEN
		RETURN NULL;
	ELSIF NOT healer_ddl.attend(caller) OR EXISTS (
		-- the text may have values
		SELECT FROM pg_class, aclexplode(relacl)
		WHERE oid = 'healer_ddl.recent'::regclass AND healer_ddl.may_read(grantee, TG_RELID) IS NOT TRUE)
	THEN
		RETURN NULL;
	END IF;
	string := CASE WHEN strpos(context, E'\n') = 0 THEN convert_to(source, getdatabaseencoding())
		ELSE healer_ddl.string_in(substr(context, strpos(context, E'\n') + 1)) END;
	LOOP
		s := healer_ddl.next_statement(string, s.stop, NULL);
		EXIT WHEN s.sql IS NULL;
		CONTINUE WHEN s.code !~* '^(update|with)\M' OR s.code ~* useless;
		INSERT INTO healer_ddl.recent
		SELECT TG_RELID, number, 'updated', healer_ddl.author() || jsonb_build_object('sql', s.sql)
		FROM pg_attribute a
		WHERE attrelid = TG_RELID AND a.attnum = number AND strpos(lower(s.code), lower(attname)) > 0
			AND healer_ddl.resolve(
				healer_ddl.name_after(s.code, '(?:^|\) ?)update ?(?:only\M ?)?'), healer_ddl.author()
			) = TG_RELID
			AND NOT EXISTS (
				SELECT FROM healer_ddl.recent r
				WHERE relid = TG_RELID AND r.attnum = number AND content ->> 'sql' = s.sql);
	END LOOP;
	RETURN NULL;
END $$;

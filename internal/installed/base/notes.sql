-- What a transaction has to remember between two calls of Healer's functions. It is a row of the table notes, which
-- no client can write, and which a rollback to a savepoint restores together with the
-- locks and records that it is about.

-- The transaction's row; NULLs if it has none. A search would make serializable transactions conflict, so a setting
-- says where to look first, and their first call is told by a unique index. A client that changes the setting only
-- causes the search.
CREATE OR REPLACE FUNCTION healer_ddl.find_notes(OUT place tid, OUT content jsonb) LANGUAGE plpgsql
SET enable_seqscan = off SET enable_tidscan = on SET jit = off AS $$
DECLARE
	own xid8 := pg_current_xact_id_if_assigned();
	hint text := current_setting('healer_ddl.hint', true);
BEGIN
	IF own IS NULL THEN
		RETURN;
	ELSIF pg_input_is_valid(hint, 'tid') THEN
		place := hint;
		SELECT CASE WHEN (began, xact) = (now(), own) THEN n.content END INTO content
		FROM healer_ddl.notes n WHERE ctid = place;
	END IF;
	IF content IS NOT NULL THEN
		RETURN;
	ELSIF current_setting('transaction_isolation') = 'serializable'
		AND current_setting('transaction_read_only') = 'off'
	THEN
		INSERT INTO healer_ddl.notes VALUES (now(), own) ON CONFLICT DO NOTHING;
		IF FOUND THEN
			content := '{}';
			INSERT INTO healer_ddl.notes VALUES (now(), own, '{}') RETURNING ctid INTO place;
			hint := set_config('healer_ddl.hint', place::text, true);
			RETURN;
		END IF;
	END IF;
	SELECT ctid, n.content INTO place, content FROM healer_ddl.notes n
	WHERE began = now() AND xact = own AND n.content IS NOT NULL;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.noted(name text) RETURNS text LANGUAGE sql AS $$
	SELECT (healer_ddl.find_notes()).content ->> name
$$;

-- A NULL value removes the note.
CREATE OR REPLACE FUNCTION healer_ddl.note(name text, value text) RETURNS void LANGUAGE plpgsql
SET enable_seqscan = off SET enable_tidscan = on SET jit = off AS $$
DECLARE
	own xid8 := pg_current_xact_id();
	had record := healer_ddl.find_notes();
	place tid := had.place;
	changed jsonb := jsonb_strip_nulls(coalesce(had.content, '{}') || jsonb_build_object(name, value));
BEGIN
	IF had.content ->> name IS NOT DISTINCT FROM value THEN
		RETURN;
	ELSIF place IS NOT NULL THEN
		UPDATE healer_ddl.notes SET content = changed WHERE ctid = place RETURNING ctid INTO place;
	ELSE
		INSERT INTO healer_ddl.notes VALUES (now(), own, changed) RETURNING ctid INTO place;
		IF own::text::bigint % 199 = 0 AND NOT healer_ddl.keeps_snapshot() THEN
			PERFORM healer_ddl.sweep_notes(now() - interval '10 s');
		END IF;
	END IF;
	PERFORM set_config('healer_ddl.hint', place::text, true);
END $$;

-- Removes the rows of the transactions that have committed. None can remove its own, because a client can have a
-- deferred trigger fire early. So a busy server's clients take turns, and agents see to the rest.
CREATE OR REPLACE FUNCTION healer_ddl.sweep_notes(since timestamptz) RETURNS void LANGUAGE sql AS $$
	DELETE FROM healer_ddl.notes WHERE ctid = ANY (ARRAY(
		SELECT ctid FROM healer_ddl.notes WHERE began > since AND xact <> pg_current_xact_id()
		LIMIT 500000 FOR UPDATE SKIP LOCKED))
$$;

-- Guards each table but the journal. Privileges would not do, because pg_write_all_data has them all.
CREATE OR REPLACE FUNCTION healer_ddl.refuse_clients() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF has_schema_privilege('healer_ddl', 'CREATE WITH GRANT OPTION') THEN
		RETURN NULL;
	ELSIF TG_TABLE_NAME = 'role_changes' AND has_function_privilege('healer_ddl.follow_roles(jsonb)', 'EXECUTE') THEN
		RETURN NULL;
	END IF;
	RAISE insufficient_privilege USING MESSAGE = format('only Healer''s functions write to %s', TG_RELID::regclass);
END $$;

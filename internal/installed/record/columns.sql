-- PostgreSQL sends an UPDATE as the whole row, so a backfill would undo every UPDATE of another node that its author
-- had not received yet. While a table has a watched column, a backfill therefore says which columns it changes, and the
-- other nodes keep their own values of the rest. The note "filling" has that for the transaction, on both sides: by
-- table, its columns and what note_filling() adds. While it has changed a column only from NULL, that is among "fills",
-- and a value that a client of another node has set there meanwhile is kept too.

-- Gives each part of a table the row trigger that does this. It is the last to fire, so it sees what the application's
-- triggers have changed.
CREATE OR REPLACE FUNCTION healer_ddl.watch_rows(rel regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	part regclass;
BEGIN
	FOR part IN
		SELECT oid FROM pg_class c
		WHERE oid = ANY (ARRAY(SELECT healer_ddl.tree(rel))) AND relkind = 'r'
			AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgfoid = 'healer_ddl.fill_row'::regproc)
	LOOP
		EXECUTE format('CREATE TRIGGER "~healer_backfill" BEFORE UPDATE ON %s
			FOR EACH ROW EXECUTE FUNCTION healer_ddl.fill_row()', part);
		UPDATE pg_trigger SET tgisinternal = true, tgenabled = 'A' WHERE tgrelid = part AND tgname = '~healer_backfill';
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.unwatch_rows(rel regclass) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM healer_ddl.drop_triggers(part, 'healer_ddl.fill_row') FROM healer_ddl.tree(rel) part;
END $$;

-- The parts whose row trigger is left over: no column of their table is watched.
CREATE OR REPLACE FUNCTION healer_ddl.idle_rows() RETURNS SETOF oid LANGUAGE sql STABLE AS $$
	SELECT tgrelid FROM healer_ddl.triggers_of('healer_ddl.fill_row')
	EXCEPT SELECT healer_ddl.tree(relid) FROM healer_ddl.watched()
$$;

-- From now on the transaction's UPDATEs of a table say which columns they change.
CREATE OR REPLACE FUNCTION healer_ddl.begin_filling(rel oid) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.note('filling',
		(jsonb_object_agg(part, '{}'::jsonb) || coalesce(healer_ddl.noted('filling'), '{}')::jsonb)::text)
	FROM healer_ddl.tree(rel) part
$$;

-- Begins anew. Any other record may change what the names of the columns mean.
CREATE OR REPLACE FUNCTION healer_ddl.end_filling() RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.note('filling', NULL)
$$;

-- Notes the columns of a table. With blank, jsonb_populate_record() sets them to NULL, so that one comparison shows
-- whether a row has changed in any other. blank_old spares the fills, so the old row must have NULL there. Both
-- leave out domains, which may refuse a NULL.
CREATE OR REPLACE FUNCTION healer_ddl.note_filling(rel oid, columns jsonb, more jsonb) RETURNS void
LANGUAGE sql AS $$
	SELECT healer_ddl.note('filling', jsonb_set(coalesce(healer_ddl.noted('filling'), '{}')::jsonb, ARRAY[rel::text],
		more || jsonb_build_object('columns', columns, 'blank', coalesce(jsonb_object_agg(attname, NULL), '{}'),
			'blank_old', coalesce(
				jsonb_object_agg(attname, NULL) FILTER (WHERE more -> 'fills' ? attname IS NOT TRUE), '{}')))::text)
	FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
	WHERE attrelid = rel AND attnum > 0 AND typtype <> 'd' AND (columns ? attname OR attgenerated <> '')
$$;

-- Returns the note of a table; NULL unless this transaction has a backfill of it. With columns, it first tells the
-- other nodes that the following UPDATEs change only these. Each has true if it has replaced a value, and else false.
-- since is when the table's first backfill began. A client that calls this can only add columns, as an UPDATE would.
CREATE OR REPLACE FUNCTION healer_ddl.filling(rel oid, columns jsonb) RETURNS jsonb LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	filling jsonb := healer_ddl.noted('filling')::jsonb -> rel::text;
	fills jsonb;
BEGIN
	IF filling IS NULL OR columns IS NULL OR healer_ddl.receiving() THEN
		RETURN filling;
	END IF;
	SELECT coalesce(jsonb_agg(c), '[]'), coalesce(jsonb_agg(c) FILTER (WHERE columns -> c IS DISTINCT FROM 'true'
		AND (filling -> 'fills' ? c OR filling -> 'columns' ? c IS NOT TRUE)), '[]')
	INTO columns, fills
	FROM unnest(healer_ddl.stored_columns(rel)) c WHERE columns ? c OR filling -> 'columns' ? c;
	IF (columns, fills) = (filling -> 'columns', filling -> 'fills') THEN
		RETURN filling;
	END IF;
	PERFORM healer_ddl.note_filling(rel, columns, jsonb_build_object('fills', fills));
	IF healer_ddl.active() AND NOT healer_ddl.withheld() THEN
		INSERT INTO healer_ddl.recent SELECT rel, NULL, 'filled'
		WHERE NOT EXISTS (SELECT FROM healer_ddl.recent WHERE relid = rel AND deed = 'filled');
		PERFORM healer_ddl.emit(jsonb_build_object(
			'kind', 'columns', 'table', rel::regclass::text, 'columns', columns, 'fills', fills, 'since', min(at)))
		FROM healer_ddl.recent WHERE relid = rel AND deed = 'filled';
	END IF;
	RETURN healer_ddl.filling(rel, NULL);
END $$;

-- Takes that record. Of the origins, the session's own is the one with its progress.
CREATE OR REPLACE FUNCTION healer_ddl.take_columns(r jsonb) RETURNS void LANGUAGE sql AS $$
	SELECT healer_ddl.note_filling(rel, r -> 'columns', jsonb_build_object('fills', r -> 'fills', 'since', r -> 'since',
		'author', (SELECT min(local_id::bigint) FROM pg_replication_origin_status
			WHERE remote_lsn = pg_replication_origin_session_progress(false))))
	FROM to_regclass(r ->> 'table') rel WHERE rel IS NOT NULL
$$;

-- On the author this announces each column before the first row that changes it. On another node it keeps the values of
-- the other columns, unless the row there is the author's own from before its backfills: then it has nothing that the
-- author lacks, and may be the loser of a conflict. It runs with the rights of whoever writes the row.
CREATE OR REPLACE FUNCTION healer_ddl.fill_row() RETURNS trigger
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	filling jsonb := healer_ddl.filling(TG_RELID, NULL);
	columns jsonb := coalesce(filling -> 'columns', '[]');
	changed jsonb;
BEGIN
	IF filling IS NULL THEN
		RETURN NEW;
	ELSIF filling ? 'blank_old' AND record_image_eq(
		jsonb_populate_record(OLD, filling -> 'blank_old'), jsonb_populate_record(NEW, filling -> 'blank'))
	THEN
		RETURN NEW;
	ELSIF NOT healer_ddl.receiving() THEN
		EXECUTE (
			SELECT format('SELECT jsonb_strip_nulls(jsonb_object_agg(name, had)) FROM (VALUES %s) c(name, had)',
				string_agg(format('(%1$L, CASE WHEN NOT record_image_eq(ROW(($1).%1$I), ROW(($2).%1$I)) '
					'THEN num_nulls(($1).%1$I) = 0 END)', attname), ', '))
			FROM pg_attribute WHERE attrelid = TG_RELID AND attnum > 0 AND NOT attisdropped AND attgenerated = '')
		INTO changed USING OLD, NEW;
		PERFORM healer_ddl.filling(TG_RELID, changed);
	ELSIF NOT EXISTS (SELECT FROM pg_xact_commit_timestamp_origin(OLD.xmin) c
		WHERE c.roident::bigint = (filling ->> 'author')::bigint AND c.timestamp < (filling ->> 'since')::timestamptz)
	THEN
		EXECUTE (
			SELECT 'SELECT ' || string_agg(format(CASE
				WHEN filling -> 'fills' ? attname THEN 'coalesce(($1).%1$I, ($2).%1$I)'
				WHEN columns ? attname THEN '($2).%I'
				ELSE '($1).%I' END, attname), ', ' ORDER BY attnum)
			FROM pg_attribute WHERE attrelid = TG_RELID AND attnum > 0 AND NOT attisdropped)
		INTO NEW USING OLD, NEW;
	END IF;
	RETURN NEW;
END $$;

-- The triggers by which a client's statement enters: at its start, when it drops something, at its end, and when its
-- transaction commits. They reach running_statement() only by assignments, which add no SQL to the call stack.

-- Whether a command runs commands of its own, which each node has to run by itself.
CREATE OR REPLACE FUNCTION healer_ddl.nests(tag text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
	SELECT tag IN ('CREATE EXTENSION', 'ALTER EXTENSION', 'REFRESH MATERIALIZED VIEW')
$$;

-- The name of the note that a command's start leaves for its end. A command within it has another call stack.
CREATE OR REPLACE FUNCTION healer_ddl.start_note(context text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT 'start ' || md5(regexp_replace(context, '^[^\n]*', ''))
$$;

-- Whether a command may have to wait for other nodes before it runs. DROP INDEX CONCURRENTLY fails after any write, and
-- so after a note.
CREATE OR REPLACE FUNCTION healer_ddl.may_need_locks(tag text, context text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	RETURN tag LIKE ANY ('{CREATE %,ALTER %,DROP %}') AND tag NOT LIKE ALL ('{% PUBLICATION,% SUBSCRIPTION}')
		AND healer_ddl.all_write()
		AND NOT healer_ddl.plainly_temporary(tag, context)
		AND NOT (tag = 'DROP INDEX' AND healer_ddl.text_around(context) COLLATE "C" ~* '\mconcurrently\M');
END $$;

-- What else the start of a command needs: prepare(), a note, or nothing.
CREATE OR REPLACE FUNCTION healer_ddl.work_at_start(tag text, context text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	IF tag = 'CREATE TABLE AS' AND healer_ddl.all_temporary(context) AND strpos(context, E'\nSQL function') = 0
		AND healer_ddl.text_around(context) COLLATE "C" ~* '\mcreate\M'
	THEN
		RETURN NULL;
	ELSIF tag IN ('ALTER TABLE', 'CREATE TABLE AS', 'SELECT INTO') OR healer_ddl.nests(tag) THEN
		RETURN 'prepare';
	ELSIF tag IN ('CREATE FUNCTION', 'CREATE PROCEDURE', 'CREATE AGGREGATE', 'CREATE VIEW', 'DROP OWNED') THEN
		RETURN 'note';
	END IF;
	RETURN NULL;
END $$;

-- Does what has to come before a command, and returns what its end needs to know.
CREATE OR REPLACE FUNCTION healer_ddl.prepare(s healer_ddl.statement, tag text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
	muted boolean := healer_ddl.begin_own();
	rel regclass;
	state jsonb;
BEGIN
	IF tag = 'ALTER TABLE' THEN
		rel := healer_ddl.resolve(
			healer_ddl.name_after(s.code, '^alter table ?(?:if exists ?)?(?:only\M ?)?'), healer_ddl.author());
		PERFORM healer_ddl.require_current(rel);
		state := healer_ddl.shape(rel);
		PERFORM healer_ddl.make_way(s.code, rel, healer_ddl.client_role());
		IF healer_ddl.says(s.code, 'unlogged', '\mset unlogged\M') AND healer_ddl.recorded(s, tag, false) THEN
			PERFORM healer_ddl.unpublish(rel, healer_ddl.client_role());
		END IF;
	ELSIF healer_ddl.nests(tag) THEN
		-- before the rows that the script of an extension inserts
		IF tag ~ 'EXTENSION' AND healer_ddl.recorded(s, tag, false) THEN
			PERFORM healer_ddl.record_statement(s.sql, '{"script": "begin"}');
		END IF;
	ELSIF s.code !~* '(^create|\minto) ((global |local )?temp(orary)? |(table )?pg_temp\.)'
		AND healer_ddl.publishes_unnamed()
	THEN
		state := to_jsonb(healer_ddl.announce_table(s, tag)) WHERE healer_ddl.recorded(s, tag, false);
	END IF;
	PERFORM healer_ddl.end_own(muted);
	RETURN coalesce(state, 'null');
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.at_start() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET quote_all_identifiers = off AS $$
DECLARE
	caller jsonb := healer_ddl.caller();
	role text := caller ->> 'role';
	context text;
	work text;
	locks boolean;
	s healer_ddl.statement;
BEGIN
	IF healer_ddl.is_restoring(caller) THEN
		PERFORM healer_ddl.check_restore(TG_TAG, role::name);
	END IF;
	GET DIAGNOSTICS context = PG_CONTEXT;
	work := healer_ddl.work_at_start(TG_TAG, context);
	locks := healer_ddl.may_need_locks(TG_TAG, context);
	IF work IS NULL AND NOT locks THEN
		RETURN;
	ELSIF NOT healer_ddl.attend(caller) THEN
		PERFORM healer_ddl.descend(1) WHERE healer_ddl.nests(TG_TAG) AND healer_ddl.depth() > 0;
		RETURN;
	ELSIF TG_TAG = 'DROP OWNED' THEN
		PERFORM healer_ddl.note('guest', healer_ddl.is_guest(role)::text);
	ELSIF work = 'note' THEN
		PERFORM healer_ddl.note('oid', healer_ddl.next_oid()::text);
	END IF;
	IF locks OR work = 'prepare' THEN
		s := healer_ddl.running_statement(TG_TAG, false);
	END IF;
	IF locks AND NOT healer_ddl.opts_out(role) THEN
		PERFORM healer_ddl.lock_before(s, strpos(context, E'\n') > 0);
	END IF;
	PERFORM healer_ddl.note(healer_ddl.start_note(context), healer_ddl.prepare(s, TG_TAG)::text) WHERE work = 'prepare';
	PERFORM healer_ddl.descend(1) WHERE healer_ddl.nests(TG_TAG);
END $$;

-- Only this event says what was dropped. The function is STABLE so that it reads pg_depend with the statement's
-- snapshot, which still shows what the objects have depended on.
CREATE OR REPLACE FUNCTION healer_ddl.at_drop() RETURNS event_trigger LANGUAGE plpgsql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET quote_all_identifiers = off AS $$
DECLARE
	caller jsonb := healer_ddl.caller();
	s healer_ddl.statement;
	names text;
BEGIN
	PERFORM FROM pg_event_trigger_dropped_objects() WHERE original AND NOT is_temporary LIMIT 1;
	IF NOT FOUND OR TG_TAG NOT LIKE 'DROP %' THEN
		RETURN;
	END IF;
	SELECT string_agg(object_identity, ', ') INTO names FROM pg_event_trigger_dropped_objects()
	WHERE original AND objsubid = 0 AND NOT is_temporary
		AND NOT healer_ddl.stays_itself(classid, address_names) AND healer_ddl.local_foundation(classid, objid) IS NULL;
	IF names IS NOT NULL AND healer_ddl.attend(caller) THEN
		s := healer_ddl.running_statement(TG_TAG, false);
		PERFORM healer_ddl.record_drop(s, TG_TAG, names);
	END IF;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.at_end() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET quote_all_identifiers = off AS $$
DECLARE
	caller jsonb := healer_ddl.caller();
	context text;
	s healer_ddl.statement;
	muted boolean;
BEGIN
	-- The shortest way for temporary tables. at_drop() has recorded a DROP TABLE already, which can harm the journal
	-- only by dropping it.
	GET DIAGNOSTICS context = PG_CONTEXT;
	IF TG_TAG = 'DROP TABLE' AND healer_ddl.stands_alone(context) AND to_regclass('healer_ddl.journal') IS NOT NULL THEN
		RETURN;
	ELSIF TG_TAG LIKE 'CREATE TABLE%' AND (healer_ddl.stands_alone(context) OR healer_ddl.all_temporary(context)) THEN
		PERFORM FROM pg_event_trigger_ddl_commands() WHERE schema_name <> 'pg_temp';
		IF NOT FOUND THEN
			RETURN;
		END IF;
	END IF;
	PERFORM FROM pg_roles WHERE rolname = caller ->> 'role' AND rolsuper AND healer_ddl.knows_callers();
	IF NOT FOUND THEN
		PERFORM healer_ddl.protect_journal();
		-- see hide_ordinary_objects()
		LOCK healer_ddl.skipped IN ROW SHARE MODE;
	END IF;
	PERFORM healer_ddl.descend(-1) WHERE healer_ddl.nests(TG_TAG) AND healer_ddl.depth() > 0;
	IF NOT healer_ddl.attend(caller) THEN
		RETURN;
	END IF;
	s := healer_ddl.running_statement(TG_TAG, true);
	IF TG_TAG NOT LIKE 'DROP %' THEN
		muted := healer_ddl.begin_own();
		PERFORM healer_ddl.record_end(s, TG_TAG, healer_ddl.noted(healer_ddl.start_note(context))::jsonb);
		PERFORM healer_ddl.note(healer_ddl.start_note(context), NULL);
		PERFORM healer_ddl.end_own(muted);
	ELSIF TG_TAG = 'DROP OWNED' AND healer_ddl.recorded(s, TG_TAG, false) THEN
		-- at_drop() has not fired if it only revokes, and it may run twice
		PERFORM healer_ddl.record_statement(s.sql);
	END IF;
END $$;

-- Has at_commit() do its work once more, if SET CONSTRAINTS has made it fire early. In that case it fires at once for
-- any other row too, and deletes that.
CREATE OR REPLACE FUNCTION healer_ddl.defer_to_commit(work text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	probe tid;
BEGIN
	INSERT INTO healer_ddl.pending VALUES ('nothing', 0) RETURNING ctid INTO probe;
	IF NOT EXISTS (SELECT FROM healer_ddl.pending WHERE ctid = probe) THEN
		SET CONSTRAINTS healer_ddl.at_commit DEFERRED;
		INSERT INTO healer_ddl.pending VALUES (work, 0);
	END IF;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.at_commit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET quote_all_identifiers = off
SET enable_seqscan = off SET enable_tidscan = on SET jit = off AS $$
DECLARE
	muted boolean := healer_ddl.begin_own();
BEGIN
	DELETE FROM healer_ddl.pending WHERE ctid = NEW.ctid;
	PERFORM healer_ddl.share_sequence(NEW.object) WHERE NEW.work = 'sequence';
	PERFORM healer_ddl.replicate(oid) FROM pg_class
	WHERE NEW.work = 'detached' AND oid = NEW.object AND NOT healer_ddl.stays(tableoid, oid, 0);
	PERFORM healer_ddl.check_lock(), healer_ddl.defer_to_commit(NEW.work) WHERE NEW.work = 'lock';
	PERFORM healer_ddl.announce() WHERE NEW.work = 'announce';
	PERFORM healer_ddl.end_own(muted);
	RETURN NULL;
END $$;

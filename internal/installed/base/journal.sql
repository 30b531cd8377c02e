-- The journal, by which records travel, and who may write to it.

-- The subscriptions that receive the journal.
CREATE OR REPLACE FUNCTION healer_ddl.subscriptions() RETURNS TABLE (id oid, owner oid) LANGUAGE sql STABLE AS $$
	SELECT s.oid, s.subowner FROM pg_subscription_rel r JOIN pg_subscription s ON s.oid = r.srsubid
	WHERE r.srrelid = 'healer_ddl.journal'::regclass
$$;

-- The triggers never scan these tables, and find their own rows by ctid.
-- A scan would make serializable transactions conflict.
CREATE OR REPLACE FUNCTION healer_ddl.emit(record jsonb) RETURNS uuid
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_tidscan = on AS $$
DECLARE
	made uuid := gen_random_uuid();
	place tid;
BEGIN
	IF healer_ddl.catalog_writes() > 0 OR current_setting('track_counts') = 'off'
		OR pg_replication_origin_session_is_setup()
	THEN
		-- this may be called from within the command that alters it, or while no event trigger fires
		PERFORM healer_ddl.protect_journal();
	END IF;
	INSERT INTO healer_ddl.journal VALUES (made, record || '{"version": 1}') RETURNING ctid INTO place;
	DELETE FROM ONLY healer_ddl.journal WHERE ctid = place;
	IF record ->> 'kind' <> 'columns' THEN
		PERFORM healer_ddl.end_filling();
	END IF;
	RETURN made;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.refuse_forgery() RETURNS trigger
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF healer_ddl.receiving() THEN
		RETURN NEW;
	ELSIF (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
		RETURN NEW;
	END IF;
	RAISE insufficient_privilege USING MESSAGE = 'only Healer''s event triggers write to healer_ddl.journal';
END $$;

-- pg_repack treats Healer's tables like all others. Only a superuser can make a function in C.
CREATE OR REPLACE FUNCTION healer_ddl.is_repack_trigger(t pg_trigger) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT t.tgqual IS NULL
		AND EXISTS (SELECT FROM pg_proc WHERE oid = t.tgfoid AND prosrc = 'repack_trigger' AND probin IS NOT NULL)
$$;

-- An apply worker writes as a table's owner, so the journal may belong to a role that is no superuser. emit() writes to
-- it as a superuser, so that role must not add code to it.
CREATE OR REPLACE FUNCTION healer_ddl.protect_journal() RETURNS void LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	PERFORM healer_ddl.require_current(to_regclass('healer_ddl.journal'));
	PERFORM FROM pg_class j
	WHERE oid = to_regclass('healer_ddl.journal') AND relkind = 'r' AND relchecks = 0 AND relreplident <> 'n'
		AND NOT (relhasrules OR relrowsecurity OR relispartition)
		AND '{id2950f,record3802f}' = ARRAY(
			SELECT concat(attname, atttypid, atthasdef) FROM pg_attribute
			WHERE attrelid = j.oid AND attnum > 0 ORDER BY attnum)
		AND '{applyAt5,refuse_forgeryAt7}' = ARRAY(
			SELECT concat(tgname, tgenabled, tgqual, tgfoid = to_regproc(format('healer_ddl.%I', tgname)), tgtype)
			FROM pg_trigger t
			WHERE tgrelid = j.oid AND (tgname IN ('apply', 'refuse_forgery') OR NOT healer_ddl.is_repack_trigger(t))
			ORDER BY tgname)
		-- REINDEX CONCURRENTLY makes a second one
		AND (SELECT bool_or(indisprimary) AND bool_and(indimmediate AND indkey::text = '1' AND indpred IS NULL)
			FROM pg_index WHERE indrelid = j.oid)
		AND NOT EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = j.oid)
		AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = j.oid);
	IF NOT FOUND THEN
		RAISE insufficient_privilege USING MESSAGE = 'healer_ddl.journal must stay as Healer has made it';
	END IF;
END $$;

-- The login trigger, from PostgreSQL 17 on. It lets the primary keep default_transaction_read_only off in
-- postgresql.auto.conf, so that a reload changes nothing, and yet come back read-only from a crash or a restart. The
-- spelling in that file tells it what to do:
--
--   no       new sessions may write while the permit is valid
--   yes      new sessions are read-only, even if the server has not reloaded the file
--   on, off  nothing. Operators write these, and so do agents that do not know of the trigger
--
-- Unlike a separate record, the spelling cannot outlive the value that it is about.

CREATE OR REPLACE FUNCTION healer_ddl.started() RETURNS bigint LANGUAGE sql STABLE AS $$
	SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint
$$;

-- 'open', 'closed', or 'lapsed' if the server was open before it stopped. Empty if the trigger has nothing to do.
CREATE OR REPLACE FUNCTION healer_ddl.door() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	file bytea := pg_read_binary_file('postgresql.auto.conf', true);
BEGIN
	IF position(E'\ndefault_transaction_read_only = ''no'''::bytea IN file) > 0 THEN
		RETURN CASE
			WHEN pg_is_in_recovery() THEN 'lapsed'
			WHEN pg_sequence_last_value('healer_ddl.permit') = healer_ddl.started() THEN 'open'
			ELSE 'lapsed'
		END;
	END IF;
	RETURN CASE
		WHEN position(E'\ndefault_transaction_read_only = ''yes'''::bytea IN file) > 0 THEN 'closed'
		ELSE ''
	END;
END $$;

-- Whether agents switch the server for this database. They do not for one into which a dump was restored.
CREATE OR REPLACE FUNCTION healer_ddl.switched() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM pg_replication_origin WHERE roname = 'healer:readonly:' || current_database() || ':')
$$;

-- No reload undoes what this sets, so a flag marks the session for end_shut_out(). The door is read again after raising
-- it, because it may have been opened in between. An error here would refuse the login, even a superuser's.
CREATE OR REPLACE FUNCTION healer_ddl.at_login() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' SET exit_on_error = off AS $$
BEGIN
	IF healer_ddl.follows_ended_restore() THEN
		PERFORM set_config('default_transaction_read_only', 'on', false);
	END IF;
	IF current_setting('default_transaction_read_only') = 'on' OR healer_ddl.door() IN ('open', '') THEN
		RETURN;
	ELSIF NOT healer_ddl.switched() OR (
		SELECT source NOT IN ('default', 'configuration file')
		FROM pg_settings WHERE name = 'default_transaction_read_only')
	THEN
		RETURN;
	END IF;
	-- 'heal'
	PERFORM healer_ddl.raise_flag('shut out', 1751474540, true);
	IF healer_ddl.door() = 'open' THEN
		PERFORM pg_advisory_unlock_shared(1751474540, objid::integer)
		FROM pg_locks WHERE pid = pg_backend_pid() AND classid = 1751474540;
	ELSE
		PERFORM set_config('default_transaction_read_only', 'on', false);
	END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE LOG 'Healer cannot tell whether this session may write: % (run the output of healer grants --readable again)',
		SQLERRM;
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.renew_permit() RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT setval('healer_ddl.permit', healer_ddl.started())
$$;

-- Closes the server when its disk has no room for a new postgresql.auto.conf.
CREATE OR REPLACE FUNCTION healer_ddl.revoke_permit() RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT setval('healer_ddl.permit', 0)
$$;

-- Ends the sessions that the trigger has made read-only, and returns their process ids.
CREATE OR REPLACE FUNCTION healer_ddl.end_shut_out() RETURNS jsonb
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(jsonb_agg(pid) FILTER (WHERE pg_terminate_backend(pid)), '[]')
	FROM pg_locks l JOIN pg_stat_activity a USING (pid)
	WHERE locktype = 'advisory' AND classid = 1751474540 AND objsubid = 2
		-- up to release 0.7, the second key was the process id
		AND (healer_ddl.is_flag(objid, 'shut out') OR objid = pid::oid)
		AND datname = current_database() AND backend_type = 'client backend'
$$;

-- The trigger exists only where it is needed, because it adds to the time of each login. PostgreSQL takes a snapshot
-- before it runs a login trigger, which a physical standby refuses to a serializable transaction: clients with that
-- default could not log in there.
CREATE OR REPLACE FUNCTION healer_ddl.wants_login_trigger() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('event_triggers', true) IS DISTINCT FROM 'on' OR healer_ddl.switched_off()
		AND NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = '_healer_ddl_login' AND evtenabled <> 'D')
		OR NOT healer_ddl.switched() OR to_regclass('healer_ddl.permit') IS NULL THEN
		RETURN false;
	ELSIF NOT EXISTS (SELECT FROM pg_stat_get_wal_senders() w WHERE state IN ('catchup', 'streaming')
		AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = w.pid AND slot_type = 'logical'))
	THEN
		RETURN true;
	END IF;
	RETURN NOT EXISTS (
		SELECT FROM (
			SELECT unnest(setconfig) FROM pg_db_role_setting
			UNION ALL SELECT name || '=' || setting FROM pg_file_settings
		) s(line)
		WHERE lower(line) = 'default_transaction_isolation=serializable');
END $$;

-- Creates or drops the trigger. It is not enabled ALWAYS, because state() counts those that are.
CREATE OR REPLACE FUNCTION healer_ddl.fit_login_trigger() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' SET client_min_messages = warning AS $$
BEGIN
	PERFORM healer_ddl.set_dependencies('n');
	DROP EVENT TRIGGER IF EXISTS _healer_ddl_login;
	IF healer_ddl.wants_login_trigger() THEN
		CREATE EVENT TRIGGER _healer_ddl_login ON login EXECUTE FUNCTION healer_ddl.at_login();
	END IF;
	PERFORM healer_ddl.pin_triggers();
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.login_state() RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $$
DECLARE
	wanted boolean := healer_ddl.wants_login_trigger();
BEGIN
	RETURN jsonb_build_object('wanted', wanted, 'door', CASE WHEN wanted THEN healer_ddl.door() END,
		'enabled', EXISTS (
			SELECT FROM pg_event_trigger WHERE evtname = '_healer_ddl_login' AND evtenabled IN ('O', 'A')));
END $$;

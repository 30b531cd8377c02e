-- What sessions know of each other before they commit. Any client can take any name and any advisory lock. So these
-- count only for a session that is trusted for another reason, and Healer waits for no lock that a client could hold.

-- Whether a role is Healer's, or a superuser.
CREATE OR REPLACE FUNCTION healer_ddl.is_agent(role oid) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT has_function_privilege(role, 'healer_ddl.state'::regproc::oid, 'EXECUTE')
$$;

CREATE OR REPLACE FUNCTION healer_ddl.session_role() RETURNS oid LANGUAGE sql STABLE AS $$
	SELECT to_regrole(quote_ident(session_user))::oid
$$;

-- What current_user is outside any SECURITY DEFINER function.
CREATE OR REPLACE FUNCTION healer_ddl.outer_role() RETURNS name LANGUAGE sql STABLE AS $$
	SELECT coalesce(nullif(current_setting('role'), 'none')::name, session_user)
$$;

-- The sessions of Healer's role whose application_name has a prefix, with the rest of it.
CREATE OR REPLACE FUNCTION healer_ddl.agent_sessions(prefix text) RETURNS TABLE (pid integer, rest text)
LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT a.pid, substr(application_name, length(prefix) + 1) FROM pg_stat_get_activity(NULL) a
	WHERE starts_with(application_name, prefix) AND healer_ddl.is_agent(usesysid) AND backend_type = 'client backend'
		AND datid = (SELECT oid FROM pg_database WHERE datname = current_database());
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.locks() RETURNS SETOF pg_locks LANGUAGE sql AS $$
	SELECT * FROM pg_locks WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
$$;

CREATE OR REPLACE FUNCTION healer_ddl.in_worker() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM pg_stat_subscription WHERE pid = pg_backend_pid())
$$;

-- Whether this session applies the transactions of another node: it is an apply worker, or Healer in its place.
CREATE OR REPLACE FUNCTION healer_ddl.receiving() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN pg_replication_origin_session_is_setup();
END $$;

-- A flag shows a number to other sessions, until the transaction ends, or the session if it is lasting. It is a shared
-- advisory lock with that number as its first key. The second is any free one of a million that stand for its kind.
CREATE OR REPLACE FUNCTION healer_ddl.raise_flag(kind text, value integer, lasting boolean DEFAULT false) RETURNS void
LANGUAGE plpgsql STRICT AS $$
DECLARE
	key integer;
BEGIN
	FOR tried IN 0..1048575 LOOP
		key := (hashtext(kind) & ~1048575) | ((pg_backend_pid() + tried) & 1048575);
		EXIT WHEN CASE WHEN lasting THEN pg_try_advisory_lock_shared(value, key)
			ELSE pg_try_advisory_xact_lock_shared(value, key) END;
	END LOOP;
END $$;

-- Whether a row of pg_locks with that objid is a flag of a kind. Its classid is then the value.
CREATE OR REPLACE FUNCTION healer_ddl.is_flag(objid oid, kind text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
	SELECT objid::integer >> 20 = hashtext(kind) >> 20
$$;

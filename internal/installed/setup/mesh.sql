-- What Healer's role may call to connect the journal to the mesh, although it is no superuser.
-- Each does nothing if it is done.

-- The settings of the role that the apply workers run as. A timeout that is meant for clients would end the same
-- transaction for ever.
CREATE OR REPLACE FUNCTION healer_ddl.worker_settings() RETURNS text[] LANGUAGE sql STABLE AS $$
	SELECT array_agg(setting)
	FROM unnest('{default_transaction_read_only=off,lock_timeout=0,transaction_timeout=0}'::text[]) setting
	WHERE current_setting(split_part(setting, '=', 1), true) IS NOT NULL
$$;

-- Whether a role is one that exempt_workers() has made. Any role with CREATEROLE can take such a name, but only a
-- superuser can make a grant with that grantor and option.
CREATE OR REPLACE FUNCTION healer_ddl.is_worker_role(role oid) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM pg_auth_members WHERE member = role AND grantor = 10 AND set_option
		AND pg_get_userbyid(role) = ('healer_apply_' || pg_get_userbyid(roleid))::name)
$$;

-- Fails unless the caller could alter these subscriptions by itself.
CREATE OR REPLACE FUNCTION healer_ddl.check_owner(subscriptions name[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	other name;
BEGIN
	SELECT subname INTO other FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
	WHERE datname = current_database() AND subname = ANY (subscriptions)
		AND NOT pg_has_role(session_user, subowner, 'USAGE');
	IF FOUND THEN
		RAISE insufficient_privilege USING MESSAGE = format('must be owner of subscription %I', other),
			HINT = 'Run the SQL of healer grants --readable again.';
	END IF;
END $$;

-- With writers: primary the other nodes have default_transaction_read_only, under which an apply worker writes rows,
-- but its triggers cannot run a command. Only a setting of the subscription's owner exempts the worker, and it would
-- exempt the clients of that role too. So unless the owner is Healer's own role, the subscription goes to a new role
-- that has the old one's rights and no password.
CREATE OR REPLACE FUNCTION healer_ddl.exempt_workers(subscriptions name[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	s record;
	worker name;
BEGIN
	PERFORM healer_ddl.check_owner(subscriptions);
	FOR s IN
		SELECT subname, r.* FROM pg_subscription JOIN pg_roles r ON r.oid = subowner
		WHERE subname = ANY (subscriptions) AND subname IN (SELECT healer_ddl.unexempt())
			AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
	LOOP
		worker := CASE
			WHEN s.rolname ~ '^healer_apply_' OR s.rolname = session_user AND NOT s.rolsuper THEN s.rolname
			ELSE 'healer_apply_' || s.rolname
		END;
		IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = worker) THEN
			EXECUTE format('CREATE ROLE %I LOGIN %s IN ROLE %I',
				worker, CASE WHEN s.rolsuper THEN 'SUPERUSER' WHEN s.rolbypassrls THEN 'BYPASSRLS' END, s.rolname);
			IF NOT pg_has_role(session_user, worker, 'USAGE') AND pg_has_role(session_user, s.oid, 'USAGE') THEN
				EXECUTE format('GRANT %I TO %I WITH INHERIT TRUE, SET %s',
					worker, session_user, (pg_has_role(session_user, s.oid, 'SET') AND NOT s.rolsuper)::text);
			END IF;
		ELSIF NOT pg_has_role(worker, s.oid, 'SET') THEN
			RAISE duplicate_object USING
				MESSAGE = format('the role %I exists, and is no member of %I', worker, s.rolname);
		END IF;
		EXECUTE (
			SELECT string_agg(format('ALTER ROLE %I IN DATABASE %I SET %s', worker, current_database(), setting), '; ')
			FROM unnest(healer_ddl.worker_settings()) setting);
		EXECUTE format('ALTER SUBSCRIPTION %I OWNER TO %I', s.subname, worker);
	END LOOP;
END $$;

-- The subscriptions whose workers lack one of those settings.
CREATE OR REPLACE FUNCTION healer_ddl.unexempt() RETURNS SETOF name LANGUAGE sql STABLE AS $$
	SELECT subname FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database()
	WHERE NOT EXISTS (
		SELECT FROM pg_db_role_setting
		WHERE setrole = s.subowner AND setdatabase = d.oid AND setconfig @> healer_ddl.worker_settings())
$$;

-- A worker reads the settings of its role when it starts. This is for the transaction after exempt_workers().
CREATE OR REPLACE FUNCTION healer_ddl.restart_workers() RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT pg_terminate_backend(a.pid)
	FROM pg_stat_subscription w
	JOIN pg_stat_activity a ON a.pid = w.pid AND a.datname = current_database()
	JOIN pg_db_role_setting s ON s.setrole = a.usesysid AND s.setdatabase = a.datid
	WHERE a.backend_start < pg_xact_commit_timestamp(s.xmin)
$$;

-- The role that can own the journal: every subscription's owner must be able to SET ROLE to it. NULL if there is none.
CREATE OR REPLACE FUNCTION healer_ddl.journal_owner(subscriptions name[]) RETURNS name LANGUAGE sql STABLE AS $$
	WITH owners AS (
		SELECT subowner FROM pg_subscription s
		JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database()
		WHERE subname = ANY (subscriptions))
	SELECT r.rolname FROM pg_roles r
	WHERE (r.rolname = session_user OR r.oid IN (TABLE owners)
			OR 'healer_apply_' || r.rolname IN (SELECT pg_get_userbyid(subowner) FROM owners))
		AND NOT EXISTS (SELECT FROM owners WHERE NOT pg_has_role(subowner, r.oid, 'SET'))
	ORDER BY r.rolname = session_user DESC, r.rolname ~ '^healer_apply_', r.rolname LIMIT 1
$$;

-- Publishes the journal for a peer that subscribes to these publications:
-- in the one with most tables, unless one has it.
CREATE OR REPLACE FUNCTION healer_ddl.publish(publications name[]) RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	chosen name;
BEGIN
	IF (SELECT relpersistence <> 'p' FROM pg_class WHERE oid = 'healer_ddl.journal'::regclass) THEN
		ALTER TABLE healer_ddl.journal SET LOGGED;
	END IF;
	IF EXISTS (
		SELECT FROM healer_ddl.publications_of('healer_ddl.journal'::regclass)
		WHERE pubname = ANY (publications) AND pubinsert AND pubdelete)
	THEN
		RETURN;
	END IF;
	SELECT pubname INTO chosen FROM pg_publication p WHERE pubname = ANY (publications) AND pubinsert AND pubdelete
	ORDER BY pubupdate DESC, (SELECT count(*) FROM pg_publication_rel WHERE prpubid = p.oid) DESC, pubname LIMIT 1;
	IF NOT FOUND THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('none of the publications %s publishes both INSERT and DELETE', publications);
	END IF;
	EXECUTE format('ALTER PUBLICATION %I ADD TABLE healer_ddl.journal', chosen);
END $$;

-- Has these subscriptions receive the journal. One that was made without connecting gets the tables of the others too.
CREATE OR REPLACE FUNCTION healer_ddl.subscribe(subscriptions name[]) RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	owner name := healer_ddl.journal_owner(subscriptions);
BEGIN
	PERFORM healer_ddl.check_owner(subscriptions);
	IF owner IS NULL THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('the subscriptions %s have different owners: give them to one role', subscriptions);
	ELSIF owner <> (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = 'healer_ddl.journal'::regclass) THEN
		EXECUTE format('ALTER TABLE healer_ddl.journal OWNER TO %I', owner);
	END IF;
	IF NOT EXISTS (SELECT FROM healer_ddl.subscriptions()) THEN
		-- a dump may have brought another server's OIDs, transaction ids and LSNs
		PERFORM setval(format('healer_ddl.%s', name), 0, false) FROM unnest('{covered,answered,removed}'::text[]) name;
		DELETE FROM healer_ddl.keyless;
		DELETE FROM healer_ddl.recent;
	END IF;
	INSERT INTO pg_subscription_rel (srsubid, srrelid, srsubstate)
	SELECT DISTINCT s.oid, r.srrelid, r.srsubstate
	FROM pg_subscription s
	JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database(),
		pg_subscription_rel r
	WHERE s.subname = ANY (subscriptions) AND NOT s.subenabled
		AND NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srsubid = s.oid)
		AND r.srsubid IN (SELECT id FROM healer_ddl.subscriptions()) AND r.srsubstate = 'r';
	INSERT INTO pg_subscription_rel (srsubid, srrelid, srsubstate)
	SELECT s.oid, 'healer_ddl.journal'::regclass, 'r'
	FROM pg_subscription s
	JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database()
	WHERE s.subname = ANY (subscriptions) AND s.oid NOT IN (SELECT id FROM healer_ddl.subscriptions());
	PERFORM healer_ddl.pin_triggers();
END $$;

-- Has a disabled subscription receive these tables,
-- as CREATE SUBSCRIPTION would have when the publisher had just these.
CREATE OR REPLACE FUNCTION healer_ddl.receive_tables(subscription name, tables regclass[]) RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	INSERT INTO pg_subscription_rel (srsubid, srrelid, srsubstate)
	SELECT DISTINCT s.oid, rel::oid, 'r'::"char"
	FROM pg_subscription s JOIN healer_ddl.subscriptions() j ON j.id = s.oid, unnest(tables) rel
	WHERE s.subname = subscription AND NOT s.subenabled AND pg_relation_is_publishable(rel)
		AND NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srsubid = s.oid AND srrelid = rel)
$$;

CREATE OR REPLACE FUNCTION healer_ddl.configure(settings jsonb, place integer) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS $$
BEGIN
	PERFORM setval('healer_ddl.place', place) FROM healer_ddl.place s WHERE s.last_value <> place;
	IF settings <> healer_ddl.settings() THEN
		PERFORM healer_ddl.store('settings', settings);
	END IF;
END $$;

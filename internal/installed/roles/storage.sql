-- COPY brings the changes, because a server may log a statement's text and parameters. No row outlasts its transaction.
CREATE UNLOGGED TABLE IF NOT EXISTS healer_ddl.role_changes (changes jsonb NOT NULL);

-- A reading of an earlier version names no home. It is this database's own if the database is part of the mesh.
IF to_regprocedure('healer_ddl.followed()') IS NULL THEN
	PERFORM healer_ddl.set_followed('{}');
ELSIF pg_get_functiondef('healer_ddl.followed'::regproc) !~ 'healer_ddl\.home' THEN
	PERFORM healer_ddl.set_followed(
		CASE WHEN EXISTS (SELECT FROM healer_ddl.subscriptions()) THEN healer_ddl.followed() ELSE '{}' END);
END IF;

-- The superuser's grant replaces this function. It has roles.local where Healer's role cannot shorten the list.
-- If somebody has dropped it, the agents' list stands in until then.
IF to_regprocedure('healer_ddl.reserved_roles()') IS NULL THEN
	EXECUTE format('CREATE FUNCTION healer_ddl.reserved_roles() RETURNS name[] LANGUAGE sql STABLE RETURN %L::name[]',
		ARRAY(SELECT jsonb_array_elements_text(nullif(healer_ddl.settings() -> 'local_roles', 'null'))));
END IF;

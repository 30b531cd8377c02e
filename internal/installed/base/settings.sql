-- What agents have told the node about the mesh: the Go type journal.Settings.

CREATE OR REPLACE FUNCTION healer_ddl.node_name() RETURNS text LANGUAGE sql STABLE AS $$
	SELECT key FROM jsonb_each(healer_ddl.settings() -> 'nodes'), healer_ddl.place WHERE value = to_jsonb(last_value)
$$;

CREATE OR REPLACE FUNCTION healer_ddl.all_write() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT coalesce(healer_ddl.settings() -> 'places' <> '0', false)
$$;

-- Whether nothing may be recorded, because a record could stop a reader outside the mesh.
CREATE OR REPLACE FUNCTION healer_ddl.withheld() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT healer_ddl.settings() ? 'withheld'
$$;

-- Whether a superuser has used the emergency switch of docs/privileges.md.
CREATE OR REPLACE FUNCTION healer_ddl.switched_off() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT obj_description('healer_ddl'::regnamespace, 'pg_namespace') IS NOT DISTINCT FROM 'switched off'
$$;

-- Whether the triggers are at work. In a database that was restored from a dump they are not, because it has no
-- subscription. Nor are they after an upgrade to a major version whose catalogs they do not know.
CREATE OR REPLACE FUNCTION healer_ddl.active() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN healer_ddl.settings() @> '{"record": true}' AND current_setting('server_version_num')::integer < 190000
		AND NOT pg_replication_origin_session_is_setup() AND EXISTS (SELECT FROM healer_ddl.subscriptions())
		AND NOT healer_ddl.switched_off();
END $$;

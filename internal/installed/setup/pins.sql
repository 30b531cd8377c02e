-- PostgreSQL fires no event trigger for DROP EVENT TRIGGER, but refuses it for a trigger that is an internal part of
-- its function. Neither a dump nor pg_upgrade keeps that kind of dependency.
CREATE OR REPLACE FUNCTION healer_ddl.trigger_dependencies() RETURNS SETOF pg_depend LANGUAGE sql STABLE AS $$
	SELECT d.* FROM pg_event_trigger e
	JOIN pg_depend d ON (classid, objid, refclassid) = (e.tableoid, e.oid, 'pg_proc'::regclass)
	WHERE starts_with(evtname, '_healer_ddl_')
$$;

CREATE OR REPLACE FUNCTION healer_ddl.unpinned() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT EXISTS (SELECT FROM healer_ddl.trigger_dependencies() WHERE deptype = 'n')
		AND EXISTS (SELECT FROM healer_ddl.subscriptions())
$$;

CREATE OR REPLACE FUNCTION healer_ddl.set_dependencies(kind "char") RETURNS void LANGUAGE sql AS $$
	UPDATE pg_depend d SET deptype = kind FROM healer_ddl.trigger_dependencies() t
	WHERE (d.classid, d.objid, d.refclassid) = (t.classid, t.objid, t.refclassid) AND d.deptype <> kind
$$;

CREATE OR REPLACE FUNCTION healer_ddl.pin_triggers() RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT healer_ddl.set_dependencies('i') WHERE healer_ddl.unpinned()
$$;

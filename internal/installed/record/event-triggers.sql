-- PostgreSQL fires no event trigger for a command about an event trigger. With writers: primary, the application's are
-- therefore compared with what was last recorded: before any other statement is recorded, and when an agent asks.

CREATE OR REPLACE FUNCTION healer_ddl.event_triggers() RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (
		SELECT coalesce(
			jsonb_object_agg(evtname, jsonb_build_object(
				'owner', pg_get_userbyid(evtowner),
				'digest', md5(concat(e, obj_description(oid, 'pg_event_trigger'))))),
			'{}')
		FROM pg_event_trigger e
		WHERE CASE
			WHEN NOT starts_with(evtname, '_healer_ddl_') THEN NOT healer_ddl.is_local(ARRAY[evtname::text])
				AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (e.tableoid, e.oid, 'e'))
		END);
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.has_unrecorded_event_triggers() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN NOT healer_ddl.all_write() AND healer_ddl.event_triggers() <> healer_ddl.recorded_event_triggers()
		AND healer_ddl.active() AND NOT healer_ddl.withheld();
END $$;

-- The statements that make an event trigger on another node as it is here, or drop it.
CREATE OR REPLACE FUNCTION healer_ddl.event_trigger_definition(name text) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT concat(format('DROP EVENT TRIGGER IF EXISTS %I', name), (
		SELECT format(
			'; CREATE EVENT TRIGGER %1$I ON %2$I %3$s EXECUTE FUNCTION %4$s; '
			'ALTER EVENT TRIGGER %1$I %5$s; COMMENT ON EVENT TRIGGER %1$I IS %6$L',
			evtname, evtevent,
			'WHEN TAG IN (' || (SELECT string_agg(quote_literal(tag), ', ') FROM unnest(evttags) tag) || ')',
			evtfoid::regprocedure,
			'{"O": "ENABLE", "D": "DISABLE", "R": "ENABLE REPLICA", "A": "ENABLE ALWAYS"}'::jsonb ->> evtenabled::text,
			obj_description(oid, 'pg_event_trigger'))
		FROM pg_event_trigger WHERE evtname = name))
$$;

-- A transaction whose snapshot may be old leaves this to the next one,
-- and so does one that would have to wait for another.
CREATE OR REPLACE FUNCTION healer_ddl.record_event_triggers() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS $$
DECLARE
	present jsonb;
BEGIN
	IF current_setting('transaction_isolation') <> 'read committed' OR NOT healer_ddl.has_unrecorded_event_triggers()
	THEN
		RETURN;
	ELSIF NOT healer_ddl.claim_function('healer_ddl.recorded_event_triggers'::regproc) THEN
		RETURN;
	END IF;
	present := healer_ddl.event_triggers();
	PERFORM healer_ddl.emit(
		jsonb_build_object('kind', 'statement', 'role', role, 'sql', healer_ddl.event_trigger_definition(key)))
	FROM jsonb_each(present) now
	FULL JOIN jsonb_each(healer_ddl.recorded_event_triggers()) was USING (key),
		coalesce(now.value ->> 'owner', current_user::text) role
	WHERE now.value IS DISTINCT FROM was.value AND NOT healer_ddl.is_local(ARRAY[key]) AND healer_ddl.may_become(role);
	PERFORM healer_ddl.store('recorded_event_triggers', present);
END $$;

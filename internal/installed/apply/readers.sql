-- Ends the readers for whose locks an apply worker or a session of the caller's role waits, and returns their process
-- ids. Healer's role could not end a superuser's backup by itself. A transaction that has written is left alone.
CREATE OR REPLACE FUNCTION healer_ddl.end_readers() RETURNS jsonb
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(jsonb_agg(pid) FILTER (WHERE pg_terminate_backend(pid)), '[]') FROM pg_stat_activity
	WHERE backend_type = 'client backend' AND datname = current_database() AND backend_xid IS NULL
		AND usename <> session_user
		AND pid IN (SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity
			WHERE wait_event_type = 'Lock' AND wait_event = 'relation' AND datname = current_database()
				AND (usename = session_user OR pid IN (SELECT pid FROM pg_stat_subscription)))
$$;

CREATE OR REPLACE TRIGGER refuse_forgery BEFORE INSERT ON healer_ddl.journal FOR EACH ROW EXECUTE FUNCTION healer_ddl.refuse_forgery();
CREATE OR REPLACE TRIGGER apply AFTER INSERT ON healer_ddl.journal FOR EACH ROW EXECUTE FUNCTION healer_ddl.apply();
ALTER TABLE healer_ddl.journal ENABLE ALWAYS TRIGGER refuse_forgery, ENABLE ALWAYS TRIGGER apply;

DROP TRIGGER IF EXISTS at_commit ON healer_ddl.pending;
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON healer_ddl.pending INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION healer_ddl.at_commit();
ALTER TABLE healer_ddl.pending ENABLE ALWAYS TRIGGER at_commit;

-- Operators give every table without a key this identity, often by a loop on one node. So that changes nothing here.
FOR name IN VALUES ('staged'), ('pending'), ('keyless'), ('recent'), ('role_changes') LOOP
	EXECUTE format('ALTER TABLE healer_ddl.%I REPLICA IDENTITY FULL', name);
END LOOP;

-- Default privileges may have given these objects to other roles. Everybody may read them, because pg_dump fails otherwise.
FOR name IN
	SELECT 'PUBLIC' UNION SELECT a.grantee::regrole::text FROM pg_default_acl, aclexplode(defaclacl) a WHERE defaclnamespace = 0 AND a.grantee NOT IN (0, defaclrole)
LOOP
	EXECUTE format('REVOKE ALL ON SCHEMA healer_ddl FROM %1$s; REVOKE ALL ON ALL FUNCTIONS IN SCHEMA healer_ddl FROM %1$s;
		REVOKE ALL ON ALL SEQUENCES IN SCHEMA healer_ddl FROM %1$s; REVOKE ALL ON healer_ddl.staged, healer_ddl.pending, healer_ddl.keyless, healer_ddl.skipped, healer_ddl.recent,
		healer_ddl.role_changes, healer_ddl.deletions FROM %1$s', name);
END LOOP;
GRANT USAGE ON SCHEMA healer_ddl TO PUBLIC;
GRANT SELECT ON ALL TABLES IN SCHEMA healer_ddl TO PUBLIC;
GRANT SELECT ON ALL SEQUENCES IN SCHEMA healer_ddl TO PUBLIC;
GRANT EXECUTE ON FUNCTION healer_ddl.receiving, healer_ddl.announce_columns, healer_ddl.check_restore, healer_ddl.restore_command,
	healer_ddl.lock_table TO PUBLIC;
EXECUTE format('GRANT EXECUTE ON FUNCTION healer_ddl.state, healer_ddl.exempt_workers, healer_ddl.restart_workers, healer_ddl.publish, healer_ddl.subscribe,
	healer_ddl.configure, healer_ddl.skip, healer_ddl.tidy, healer_ddl.fit_workers, healer_ddl.record_event_triggers, healer_ddl.uninstall,
	healer_ddl.skip_oids, healer_ddl.login_state, healer_ddl.fit_login_trigger, healer_ddl.renew_permit, healer_ddl.revoke_permit, healer_ddl.end_shut_out,
	healer_ddl.end_readers, healer_ddl.pin_triggers, healer_ddl.receive_tables, healer_ddl.misordered, healer_ddl.order_tables,
	healer_ddl.await_migrations, healer_ddl.answer_migration, healer_ddl.note_contention, healer_ddl.send_passes, healer_ddl.steer_gates,
	healer_ddl.keep_gates, healer_ddl.close_gate, healer_ddl.order_triggers, healer_ddl.has_natural_key,
	healer_ddl.locks_too_much, healer_ddl.replicated_tables, healer_ddl.is_replicated, healer_ddl.tree TO %I', agent);

-- Triggers fire in the order of their names. These come before the application's, whose own commands may build on the recorded one.
-- They fire ALWAYS, because migrations set session_replication_role to get past foreign keys.
FOR name, event IN VALUES
	('start', $$ddl_command_start WHEN TAG IN ('ALTER TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE EXTENSION', 'ALTER EXTENSION', 'REFRESH MATERIALIZED VIEW',
		'CREATE FUNCTION', 'CREATE PROCEDURE', 'CREATE AGGREGATE', 'CREATE VIEW', 'CREATE TABLE', 'CREATE INDEX',
		'ALTER TYPE', 'ALTER DOMAIN', 'ALTER SCHEMA', 'DROP TABLE', 'DROP TYPE', 'DROP DOMAIN', 'DROP SCHEMA')$$),
	('drop', 'sql_drop'), ('end', 'ddl_command_end')
LOOP
	EXECUTE format('CREATE EVENT TRIGGER _healer_ddl_%1$s_1 ON %2$s EXECUTE FUNCTION healer_ddl.note_author(); ALTER EVENT TRIGGER _healer_ddl_%1$s_1 ENABLE ALWAYS;
		CREATE EVENT TRIGGER _healer_ddl_%1$s_2 ON %2$s EXECUTE FUNCTION healer_ddl.at_%1$s(); ALTER EVENT TRIGGER _healer_ddl_%1$s_2 ENABLE ALWAYS', name, event);
END LOOP;

-- A restore tries to drop this one first, because its name is the last. PostgreSQL refuses that by itself, and shows nothing but the name.
CREATE EVENT TRIGGER "_healer_ddl_to_restore: SELECT healer_ddl.restore_command()" ON ddl_command_start EXECUTE FUNCTION healer_ddl.notice_restore();
ALTER EVENT TRIGGER "_healer_ddl_to_restore: SELECT healer_ddl.restore_command()" ENABLE ALWAYS;
PERFORM healer_ddl.pin_triggers();

-- The subscriptions' owner can feed a node any record, so no record may run as a superuser. With writers: primary, a
-- superuser's statement runs on the other nodes as that owner itself, its stand-in, which has the rights of all owners
-- of replicated tables. docs/security.md has the argument.

-- The stand-in of a role; NULL if it needs none or has none. It is a role of Healer's, as which no client logs in.
CREATE OR REPLACE FUNCTION healer_ddl.stand_in(role text) RETURNS name LANGUAGE plpgsql STABLE AS $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role AND rolsuper) THEN
		RETURN NULL;
	ELSIF healer_ddl.all_write() OR healer_ddl.may_become(role) THEN
		RETURN NULL;
	END IF;
	RETURN (SELECT min(rolname::text) FROM healer_ddl.subscriptions() s JOIN pg_roles r ON r.oid = s.owner
		WHERE healer_ddl.is_worker_role(r.oid) OR healer_ddl.is_agent(r.oid));
END $$;

-- Whether the server is read-only for clients, whatever this session has set. What a superuser does there is meant to
-- mend that node. The files count only if the session hides the server's value, because a primary without the login
-- trigger has on there.
CREATE OR REPLACE FUNCTION healer_ddl.is_follower() RETURNS boolean LANGUAGE sql AS $$
	SELECT CASE WHEN source IN ('default', 'configuration file') THEN setting::boolean
		WHEN healer_ddl.door() = 'lapsed' THEN true
		ELSE (
			SELECT f.setting::boolean FROM pg_file_settings f WHERE f.name = s.name ORDER BY seqno DESC LIMIT 1
		) IS TRUE
	END
	FROM pg_settings s WHERE name = 'default_transaction_read_only'
$$;

-- Whether a statement is of a kind that means the same when a stand-in runs it.
CREATE OR REPLACE FUNCTION healer_ddl.suits_stand_in(s healer_ddl.statement, tag text) RETURNS boolean
LANGUAGE sql STABLE AS $$
	SELECT coalesce(CASE
		WHEN tag ~ 'EXTENSION' THEN healer_ddl.extension_named(s.sql) IS NOT NULL
		WHEN s.code ~* '\m(to|from|role|user) current_(user|role)\M' THEN false
		WHEN tag = 'ALTER DEFAULT PRIVILEGES' THEN s.code ~* '\mfor (role|user)\M'
		ELSE s.sql IS NOT NULL AND regexp_replace(tag, '^(CREATE|ALTER|DROP|REFRESH) ', '') IN (
			'TABLE', 'TABLE AS', 'SELECT INTO', 'INDEX', 'SEQUENCE', 'VIEW', 'MATERIALIZED VIEW',
			'SCHEMA', 'TYPE', 'DOMAIN', 'COLLATION',
			'FUNCTION', 'PROCEDURE', 'ROUTINE', 'AGGREGATE', 'TRIGGER', 'POLICY', 'RULE', 'STATISTICS',
			'GRANT', 'REVOKE', 'COMMENT', 'TEXT SEARCH CONFIGURATION', 'TEXT SEARCH DICTIONARY')
	END, false)
$$;

-- NULL for an object without an owner of its own. pg_shdepend leaves out what the first superuser owns.
CREATE OR REPLACE FUNCTION healer_ddl.owner_of(class regclass, id oid) RETURNS oid LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
	field name := (SELECT attname FROM pg_attribute WHERE attrelid = class AND attname ~ 'owner$');
	owner oid;
BEGIN
	IF field IS NOT NULL THEN
		EXECUTE format('SELECT %I FROM %s WHERE oid = $1', field, class) INTO owner USING id;
	END IF;
	RETURN owner;
END $$;

-- Nothing but its OID tells whether CREATE OR REPLACE has made an object. So at_start() notes the next one.
CREATE OR REPLACE FUNCTION healer_ddl.next_oid() RETURNS oid LANGUAGE sql AS $$
	SELECT pg_nextoid('pg_transform', 'oid', 'pg_transform_oid_index')
$$;

-- Whether a new object can be made by a role, and does the same when it belongs to that role.
CREATE OR REPLACE FUNCTION healer_ddl.may_own(role name, class regclass, id oid) RETURNS boolean
LANGUAGE sql STABLE AS $$
	SELECT CASE class
		WHEN 'pg_proc'::regclass THEN (
			SELECT (lanpltrusted OR prokind = 'a') AND NOT (prosecdef OR proleakproof)
				AND prorettype <> 'event_trigger'::regtype
			FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.oid = id)
		WHEN 'pg_type'::regclass THEN (SELECT typtype NOT IN ('b', 'p') FROM pg_type WHERE oid = id)
		WHEN 'pg_namespace'::regclass THEN has_database_privilege(role, current_database(), 'CREATE')
		-- A view reads with its owner's rights, and pg_depend does not say which catalogs.
		WHEN 'pg_class'::regclass THEN NOT EXISTS (
			SELECT
			FROM pg_rewrite, regexp_matches(ev_action::text, ':relid (\d+)', 'g') m JOIN pg_class c ON c.oid = m[1]::oid
			WHERE ev_class = id AND c.oid <> id
				AND (relforcerowsecurity OR NOT has_table_privilege(role, c.oid, 'SELECT'))
		) AND NOT EXISTS (
			SELECT FROM pg_class
			WHERE oid = id AND reltablespace <> 0 AND NOT has_tablespace_privilege(role, reltablespace, 'CREATE'))
		ELSE true END
$$;

-- Whether the running command's objects, with their defaults, constraints and rules, need only what a role has on every
-- node. Another object of a superuser may exist on this node alone.
CREATE OR REPLACE FUNCTION healer_ddl.builds_on_own(role name) RETURNS boolean LANGUAGE sql AS $$
	WITH RECURSIVE parts(class, id) AS (
		SELECT classid, objid FROM pg_event_trigger_ddl_commands()
		UNION
		SELECT classid, objid
		FROM parts JOIN pg_depend ON (refclassid, refobjid) = (class, id) AND deptype IN ('a', 'i'))
	SELECT bool_and(CASE
		WHEN d.refclassid = 'pg_namespace'::regclass THEN has_schema_privilege(role, d.refobjid, 'CREATE')
		WHEN d.refobjid < 16384 THEN true
		WHEN d.refclassid <> 'pg_class'::regclass AND EXISTS (
			SELECT FROM pg_depend
			WHERE classid = d.refclassid AND deptype = 'e'
				AND objid IN (d.refobjid, (SELECT typelem FROM pg_type WHERE oid = d.refobjid))
		) THEN true
		ELSE pg_has_role(role, healer_ddl.owner_of(d.refclassid, d.refobjid), 'USAGE') END) IS NOT FALSE
	FROM parts JOIN pg_depend d ON (d.classid, d.objid) = (class, id)
	WHERE NOT EXISTS (SELECT FROM parts WHERE (class, id) = (d.refclassid, d.refobjid))
$$;

-- The objects of the running command that a role may not change. Tables come before their indexes and sequences.
CREATE OR REPLACE FUNCTION healer_ddl.beyond(role name) RETURNS TABLE (class oid, id oid, kind text, identity text)
LANGUAGE sql AS $$
	SELECT classid, objid, replace(object_type, 'statistics object', 'statistics'), object_identity
	FROM pg_event_trigger_ddl_commands()
	WHERE NOT pg_has_role(role, healer_ddl.owner_of(classid, objid), 'USAGE') ORDER BY object_type <> 'table'
$$;

-- Gives the stand-in what the running command has made, as on the other nodes: an apply worker could not write to a
-- superuser's table. Reports whether the stand-in can run the command.
CREATE OR REPLACE FUNCTION healer_ddl.hand_over(s healer_ddl.statement, tag text, superuser text, stand_in name)
RETURNS boolean
LANGUAGE plpgsql
SET jit = off AS $$
DECLARE
	o record;
BEGIN
	IF tag ~ 'EXTENSION' OR NOT EXISTS (SELECT FROM healer_ddl.beyond(stand_in)) THEN
		RETURN true;
	ELSIF tag !~ '^(CREATE|SELECT) ' OR NOT healer_ddl.builds_on_own(stand_in) THEN
		RETURN false;
	END IF;
	FOR o IN SELECT * FROM healer_ddl.beyond(stand_in) LOOP
		IF pg_get_userbyid(healer_ddl.owner_of(o.class, o.id)) <> superuser
			OR NOT healer_ddl.may_own(stand_in, o.class, o.id)
		THEN
			RETURN false;
		END IF;
		CONTINUE WHEN s.code !~* '^create or replace\M';
		IF (o.id BETWEEN healer_ddl.noted('oid')::oid AND healer_ddl.next_oid()) IS NOT TRUE THEN
			RETURN false;
		END IF;
	END LOOP;
	FOR o IN SELECT * FROM healer_ddl.beyond(stand_in) LOOP
		CONTINUE WHEN pg_get_userbyid(healer_ddl.owner_of(o.class, o.id)) = stand_in;
		EXECUTE format('ALTER %s %s OWNER TO %I', o.kind, o.identity, stand_in);
		RAISE NOTICE 'healer: % % now belongs to %', o.kind, o.identity, stand_in USING
			DETAIL = 'Nothing that a superuser owns can be replicated.';
	END LOOP;
	RETURN true;
END $$;

-- The superuser's default privileges do not apply to what a stand-in creates, so their outcome is recorded.
CREATE OR REPLACE FUNCTION healer_ddl.record_privileges(author jsonb) RETURNS void LANGUAGE plpgsql SET jit = off AS $$
DECLARE
	o record;
BEGIN
	FOR o IN
		SELECT DISTINCT kind || ' ' || object_identity AS name, acl::text
		FROM pg_event_trigger_ddl_commands(), LATERAL (
			SELECT tableoid, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, relacl, relowner
			FROM pg_class WHERE oid = objid
			UNION ALL SELECT tableoid, 'ROUTINE', proacl, proowner FROM pg_proc WHERE oid = objid
			UNION ALL SELECT tableoid, 'TYPE', typacl, typowner FROM pg_type WHERE oid = objid
			UNION ALL SELECT tableoid, 'SCHEMA', nspacl, nspowner FROM pg_namespace WHERE oid = objid
		) made(class, kind, acl, owner)
		WHERE class = classid AND cardinality(acl) > 0 AND pg_get_userbyid(owner) = author ->> 'role'
	LOOP
		PERFORM healer_ddl.record_statement(format('REVOKE ALL ON %s FROM PUBLIC', o.name), author);
		PERFORM healer_ddl.record_statement(
			format('GRANT %s ON %s TO %s %s',
				string_agg(privilege_type, ', '), o.name, coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'),
				CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END),
			author)
		FROM aclexplode(o.acl::aclitem[]) WHERE grantee <> grantor AND pg_get_userbyid(grantor) = author ->> 'role'
		GROUP BY grantee, is_grantable;
	END LOOP;
END $$;

-- Whether a superuser's running statement is recorded for its stand-in. A follower hands its new objects over too, so
-- that they have the same owner everywhere if the statement is run on each node.
CREATE OR REPLACE FUNCTION healer_ddl.delegate(s healer_ddl.statement, tag text, finished boolean) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
	role text := healer_ddl.client_role();
	possible boolean := healer_ddl.suits_stand_in(s, tag);
BEGIN
	IF possible AND finished THEN
		possible := healer_ddl.hand_over(s, tag, role, healer_ddl.stand_in(role));
	END IF;
	IF healer_ddl.is_follower() AND healer_ddl.speaks_for(role) THEN
		RAISE NOTICE 'healer: this % stays on this node, because the session overrides default_transaction_read_only',
			tag;
		RETURN false;
	ELSIF NOT possible THEN
		RAISE WARNING 'healer: this % is not replicated, because the other nodes would have to run it as a superuser',
			tag
			USING HINT = CASE
				WHEN s.code ~* '^alter table .*\mowner to\M'
					THEN format('The owner of a replicated table must be a role that %I can SET ROLE to.',
						healer_ddl.stand_in(role))
				ELSE 'Run it on each of them too, after SET default_transaction_read_only = off.'
			END;
	END IF;
	RETURN possible;
END $$;

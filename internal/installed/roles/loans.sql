-- Agents copy the memberships and privileges that roles have now, but a statement needs those that its author had when
-- it ran. They may have lasted for one transaction. So the record has them, and a node lends what the author lacks.

-- The author's groups, and whether it may create schemas. A role may have a group for each of thousands of tenants, so
-- the list is limited to those that the statement names, and those that were granted last.
CREATE OR REPLACE FUNCTION healer_ddl.rights_of(author name, sql text) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
	words text := lower(sql COLLATE "C");
BEGIN
	IF NOT healer_ddl.settings() @> '{"roles": true}' OR NOT healer_ddl.is_grantee(author) THEN
		RETURN NULL;
	END IF;
	RETURN jsonb_build_object('creates', has_database_privilege(author, current_database(), 'CREATE'), 'groups', (
		SELECT jsonb_agg(g) FROM (
			SELECT name, pg_has_role(author, roleid, 'USAGE') AS inherits,
				pg_has_role(author, roleid, 'SET') AS sets
			FROM pg_auth_members m, pg_get_userbyid(roleid) name
			WHERE pg_has_role(author, member, 'MEMBER') AND (inherit_option OR set_option)
			GROUP BY roleid, name ORDER BY strpos(words, lower(name)) > 0 DESC, max(m.oid) DESC LIMIT 100) g));
END $$;

-- Gives a role the options on a group that it lacks, if agents could do so too. Returns the statement that undoes that.
-- A superuser's grants all have the grantor 10, so this changes such a grant if there is one.
CREATE OR REPLACE FUNCTION healer_ddl.lend_group(borrower regrole, lent regrole, inherits boolean, sets boolean)
RETURNS text LANGUAGE plpgsql STRICT AS $$
DECLARE
	granting text := 'GRANT %s TO %s WITH INHERIT %s, SET %s;';
	had pg_auth_members;
BEGIN
	IF pg_has_role(borrower, lent, 'USAGE') >= inherits AND pg_has_role(borrower, lent, 'SET') >= sets THEN
		RETURN NULL;
	ELSIF lent = ANY (healer_ddl.guarded_roles()) OR pg_has_role(lent, borrower, 'MEMBER') THEN
		RETURN NULL;
	END IF;
	SELECT * INTO had FROM pg_auth_members WHERE roleid = lent AND member = borrower AND grantor = 10;
	EXECUTE format(granting, lent, borrower, inherits::text, sets::text);
	IF had.oid IS NULL THEN
		RETURN format('REVOKE %s FROM %s;', lent, borrower);
	END IF;
	RETURN format(granting, lent, borrower, had.inherit_option::text, had.set_option::text);
END $$;

-- Lends what a record needs, and returns the statements that take it back. No other transaction sees the loan.
-- The author itself may be a role that the client, and through it the subscription's owner, had joined only briefly.
CREATE OR REPLACE FUNCTION healer_ddl.lend_rights(r jsonb) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	author regrole := to_regrole(quote_ident(r ->> 'role'));
	undo text := '';
	g record;
BEGIN
	IF NOT healer_ddl.roles_follow() THEN
		RETURN undo;
	ELSIF NOT healer_ddl.applies_for_healer() OR NOT healer_ddl.is_grantee((r ->> 'role')::name) THEN
		RETURN undo;
	END IF;
	FOR g IN
		SELECT owner AS borrower, author AS lent, false AS inherits, true AS sets FROM healer_ddl.subscriptions()
		WHERE pg_has_role(session_user, owner, 'USAGE')
		UNION ALL SELECT author, to_regrole(quote_ident(name)), inherits, sets
		FROM jsonb_to_recordset(r #> '{rights,groups}') x(name text, inherits boolean, sets boolean)
	LOOP
		undo := concat(healer_ddl.lend_group(g.borrower, g.lent, g.inherits, g.sets), undo);
	END LOOP;
	IF r #> '{rights,creates}' = 'true' AND NOT has_database_privilege(author, current_database(), 'CREATE') THEN
		EXECUTE format('GRANT CREATE ON DATABASE %I TO %s', current_database(), author);
		undo := undo || format('REVOKE CREATE ON DATABASE %I FROM %s', current_database(), author);
	END IF;
	RETURN undo;
END $$;

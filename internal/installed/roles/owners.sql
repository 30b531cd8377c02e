-- REASSIGN OWNED fires no event trigger, and DROP OWNED usually follows it at once. A node that ran only the second
-- would drop all that the first was meant to keep. So the record of DROP OWNED says who owns each object that is left.

-- The replicated objects that have an owner of their own.
CREATE OR REPLACE FUNCTION healer_ddl.owners() RETURNS TABLE (object text, owner name) LANGUAGE plpgsql STABLE AS $$
BEGIN
	IF healer_ddl.keeps_snapshot() AND NOT healer_ddl.receiving() THEN
		RAISE invalid_transaction_state USING MESSAGE = 'healer: DROP OWNED needs the isolation level READ COMMITTED',
			DETAIL = 'The other nodes would drop what was reassigned after the snapshot of this transaction.';
	END IF;
	RETURN QUERY EXECUTE format(
		$sql$SELECT concat(i.type, ' ', i.identity), pg_get_userbyid(o.owner)
			FROM (%s) o(class, id, owner), pg_identify_object(class, id, 0) i
			WHERE CASE
					WHEN i.type !~ 'index|toast' AND coalesce(i.schema, i.name) !~ '^(pg_|information_schema$)'
						THEN NOT healer_ddl.stays(class, id, 0)
				END
				AND NOT EXISTS (
					SELECT FROM pg_depend WHERE classid = class AND objid = id AND objsubid = 0 AND deptype = 'i')$sql$,
		(SELECT string_agg(format('SELECT tableoid, oid, %I FROM %I', attname, relname), ' UNION ALL ')
			FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
			WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND NOT relisshared
				AND attname ~ 'owner$' AND relname !~ 'largeobject|publication'));
END $$;

-- Repeats the REASSIGN OWNED that a record shows. If a role's objects have met different fates, the link stops until
-- agents have copied them.
CREATE OR REPLACE FUNCTION healer_ddl.reassign_owned(r jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	role name;
	heirs text[];
BEGIN
	FOR role, heirs IN
		SELECT owner, array_agg(DISTINCT r -> 'owners' ->> object) FROM healer_ddl.owners()
		WHERE (owner = r ->> 'role' OR strpos(lower(replace(r ->> 'sql', '""', '"')), lower(owner)) > 0)
			AND owner NOT IN (SELECT value FROM jsonb_each_text(r -> 'owners')) GROUP BY owner
	LOOP
		IF cardinality(heirs) > 1 THEN
			RAISE wrong_object_type USING
				MESSAGE = format('objects of the role %I have another owner on the node that ran the statement', role);
		END IF;
		PERFORM healer_ddl.run(r ->> 'role', format('REASSIGN OWNED BY %I TO %I', role, heirs[1]))
		WHERE heirs[1] IS NOT NULL;
	END LOOP;
END $$;

-- On another node SESSION_USER is the subscription's owner. This spells it out where it names a role, and is neither
-- an expression nor within quotes.
CREATE OR REPLACE FUNCTION healer_ddl.with_session_user(sql text) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
	pattern text := CASE
		WHEN NOT healer_ddl.mentions(sql, 'session_user') THEN NULL
		WHEN sql ~* '^(grant|revoke|drop\s+owned|alter\s+default)\M' THEN '(?<![".])\msession_user\M'
		WHEN sql ~* '^(alter|create\s+(schema|policy|user)|drop\s+user)\M'
			THEN '(?<=\m(?:to|authorization|for)\s+)session_user\M' END;
	conforming boolean := healer_ddl.noted('caller')::jsonb ->> 'conforming';
	at integer;
	so_far healer_ddl.statement;
BEGIN
	FOR n IN REVERSE coalesce(regexp_count(sql, pattern, 1, 'i'), 0)..1 LOOP
		at := regexp_instr(sql, pattern, 1, n, 0, 'i');
		so_far := healer_ddl.statement_at(convert_to(left(sql, at - 1) || ';', getdatabaseencoding()), 0, conforming);
		-- a quote or a parenthesis that is open swallows the semicolon
		IF right(so_far.sql, 1) <> ';' THEN
			sql := overlay(sql PLACING quote_ident(session_user) FROM at FOR length('session_user'));
		END IF;
	END LOOP;
	RETURN sql;
END $$;

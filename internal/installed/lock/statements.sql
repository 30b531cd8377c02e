-- Which tables a migration has to lock on all nodes: those whose rows get another meaning, or another rule.

-- The tables of a schema, or those that have a column of a type, perhaps within another type.
CREATE OR REPLACE FUNCTION healer_ddl.tables_using(class regclass, id oid) RETURNS SETOF oid LANGUAGE sql STABLE AS $$
	WITH RECURSIVE used(class, id) AS (
		SELECT class::oid, id
		UNION SELECT part.* FROM used u, LATERAL (
			SELECT classid, objid FROM pg_depend
			WHERE (refclassid, refobjid) = (u.class, u.id) AND classid IN ('pg_class'::regclass, 'pg_type'::regclass)
			UNION SELECT 'pg_type'::regclass, reltype FROM pg_class WHERE (tableoid, oid) = (u.class, u.id)) part)
	SELECT id FROM used JOIN pg_class ON (tableoid, oid) = (class, id) WHERE relkind IN ('r', 'p')
$$;

-- The tables that depend on a name in a statement. PostgreSQL has not yet checked who owns the object, so this does.
CREATE OR REPLACE FUNCTION healer_ddl.tables_behind(kind text, name text, author jsonb) RETURNS SETOF oid
LANGUAGE plpgsql STRICT AS $$
DECLARE
	role text := author ->> 'role';
	parts pg_catalog.name[] := parse_ident(name, false);
	last integer := cardinality(parts);
	path oid[];
BEGIN
	IF kind = 'schema' THEN
		RETURN QUERY SELECT healer_ddl.tables_using(tableoid, oid) FROM pg_namespace
		WHERE nspname = parts[1] AND pg_has_role(role, nspowner, 'USAGE');
	ELSIF kind IN ('type', 'domain') THEN
		path := CASE last WHEN 1 THEN healer_ddl.path_of(author)
			ELSE ARRAY(SELECT oid FROM pg_namespace WHERE nspname = parts[last - 1]) END;
		RETURN QUERY SELECT healer_ddl.tables_using('pg_type', t.oid) FROM (
			SELECT oid, typowner FROM pg_type WHERE typname = parts[last] AND typnamespace = ANY (path)
			ORDER BY array_position(path, typnamespace) LIMIT 1) t
		WHERE pg_has_role(role, typowner, 'USAGE');
	ELSE
		RETURN QUERY SELECT c.oid FROM healer_ddl.resolve(name, author) id
		JOIN pg_class c ON c.oid = id JOIN pg_namespace n ON n.oid = relnamespace
		WHERE CASE kind WHEN 'parent' THEN has_any_column_privilege(role, id, 'REFERENCES')
			ELSE pg_has_role(role, relowner, 'USAGE') OR pg_has_role(role, nspowner, 'USAGE') END;
	END IF;
END $$;

-- What ALTER TABLE needs of its table; see needs_of().
CREATE OR REPLACE FUNCTION healer_ddl.need_of_actions(s healer_ddl.statement, actions text) RETURNS text
LANGUAGE sql STABLE AS $$
	SELECT CASE
		WHEN actions ~* '(^|,) ?((drop|rename) (?!constraint\M)|alter (column )?\S+ (set data )?type\M)' THEN 'discard'
		WHEN actions ~* '^add (constraint \S+ )?foreign key\M([^,(]|\([^)]*\))*$' THEN 'share'
		WHEN actions ~* '(^|,) ?(drop|set schema|set unlogged|detach partition)\M|\m(set|drop) expression\M'
			OR actions
				~* '\m(not null|check|unique|primary key|references|(as|replica) identity)\M|\mexclude ?(\(|using\M)'
			OR actions ~* '\madd (column )?(if not exists )?(?!column )\S+ (small|big)?serial\d?\M'
			OR actions ~* '\madd\M.*\mdefault\M' AND healer_ddl.may_vary(s) THEN 'exclusive'
		WHEN actions ~* '^(add|alter|enable|disable)\M' THEN 'precaution' END
$$;

-- The tables at the other end of those foreign keys that a statement drops or makes anew, to judge by the names in it.
CREATE OR REPLACE FUNCTION healer_ddl.linked_tables(rel oid, code text) RETURNS SETOF oid LANGUAGE sql STABLE AS $$
	SELECT CASE rel WHEN conrelid THEN confrelid ELSE conrelid END FROM pg_constraint
	JOIN pg_attribute ON attrelid = rel AND attnum = ANY (CASE rel WHEN conrelid THEN conkey ELSE confkey END)
	WHERE contype = 'f' AND conparentid = 0 AND rel IN (conrelid, confrelid) AND code ~* '\m(type|drop)\M'
		AND (code ~* '^drop' OR ARRAY[lower(attname), lower(conname)] && regexp_split_to_array(lower(code), '\W+'))
$$;

-- The tables that a statement has to lock. The need is one of:
--   share: readers may go on, as they do on one server;
--   exclusive: they wait too, because a reader that went on to write would deadlock with the statement;
--   discard: exclusive, and the statement discards the old form of rows, which its transaction may have converted;
--   precaution: none, but the statement keeps other nodes' rows out, so a later one could not wait for them.
CREATE OR REPLACE FUNCTION healer_ddl.needs_of(s healer_ddl.statement, author jsonb)
RETURNS TABLE (rel oid, need text) LANGUAGE plpgsql AS $$
DECLARE
	start constant text := '^\w+ \w+\M ?(?:if exists\M ?)?(?:only\M ?)?';
	words text := regexp_replace(s.code, ' ?("[^"]*")+ ?', ' x ', 'g');
	actions text := regexp_replace(words, start || '[^ .*]+( ?\. ?[^ .*]+)*[ *]*', '', 'i');
	kind text := lower(substring(s.code FROM '^\w+ (\w+)'));
	name text := healer_ddl.name_after(s.code, start);
BEGIN
	IF words ~* '\mconcurrently\M' THEN
		-- it commits on its way, and is meant to hold up nobody
		RETURN;
	ELSIF words ~* '^create unique index\M' THEN
		name := healer_ddl.name_after(s.code, '^[^"(]*(?:"[^"]*")* ?\mon\M ?(?:only\M ?)?');
		RETURN QUERY SELECT healer_ddl.tables_behind('table', name, author), 'share';
	ELSIF words ~* '^drop (table\M|(schema|type|domain)\M.*\mcascade$)' THEN
		RETURN QUERY SELECT coalesce(relid::oid, id), 'discard'
		FROM regexp_matches(regexp_replace(s.code, start, '', 'i'), '(?:"[^"]*"|[^",])+', 'g') listed,
			healer_ddl.tables_behind(kind, healer_ddl.name_after(listed[1], '^ ?'), author) id
			LEFT JOIN pg_partition_ancestors(id) ON true;
	ELSIF words ~* '^alter (schema\M.* rename to|type\M.* (rename value|attribute)|domain\M.* (check|not null))\M' THEN
		RETURN QUERY SELECT healer_ddl.tables_behind(kind, name, author), 'exclusive';
	ELSIF words ~* '^alter table\M' AND NOT healer_ddl.switches_local(s, healer_ddl.resolve(name, author)) THEN
		RETURN QUERY SELECT healer_ddl.tables_behind('table', name, author), healer_ddl.need_of_actions(s, actions);
		RETURN QUERY SELECT healer_ddl.tables_behind('parent', healer_ddl.name_after(parent[1], '^ ?'), author), 'share'
		FROM regexp_matches(s.code, '"[^"]*"|\mreferences\M((?:"[^"]*"|[^",(])+)', 'gi') parent
		WHERE FOUND AND healer_ddl.has_other_writers(healer_ddl.resolve(name, author));
		name := healer_ddl.name_after(s.code, '\m(?:attach|detach) partition ?');
		RETURN QUERY SELECT healer_ddl.tables_behind('table', name, author), 'exclusive';
	END IF;
END $$;

-- Whether other nodes may be writing a table. They do not know one that this transaction has made. Its
-- age shows in the dependency of its row type, which no command rewrites.
CREATE OR REPLACE FUNCTION healer_ddl.has_other_writers(rel oid) RETURNS boolean LANGUAGE sql AS $$
	SELECT healer_ddl.is_replicated(rel) AND NOT healer_ddl.stays('pg_class'::regclass, rel, 0)
		AND CASE WHEN age(d.xmin) BETWEEN -100000 AND 0 THEN NOT healer_ddl.is_own(d.xmin) ELSE true END
	FROM pg_class c JOIN pg_depend d ON (classid, objid, deptype) = ('pg_type'::regclass, reltype, 'i')
	WHERE c.oid = rel AND relkind IN ('r', 'p')
$$;

-- A statement of the client's query string, and those that follow it there in its transaction.
CREATE OR REPLACE FUNCTION healer_ddl.rest_of_query(s healer_ddl.statement) RETURNS SETOF healer_ddl.statement
LANGUAGE plpgsql AS $$
DECLARE
	source bytea := convert_to(current_query(), getdatabaseencoding());
BEGIN
	WHILE s.code !~* '^(commit|end|rollback|abort)\M' LOOP
		RETURN NEXT s;
		s := healer_ddl.next_statement(source, s.stop, NULL);
	END LOOP;
END $$;

-- Takes the locks for the running statement, which a function runs if nested is set. Rows in flight cannot arrive once
-- the transaction has locked them out, so it locks as early as it can: for the rest of the query string too, and for
-- what an earlier attempt with the same first statement has failed to lock.
CREATE OR REPLACE FUNCTION healer_ddl.lock_for(s healer_ddl.statement, nested boolean) RETURNS void
LANGUAGE plpgsql SET jit = off AS $$
DECLARE
	author jsonb := healer_ddl.author();
	first boolean := healer_ddl.noted('attempt') IS NULL;
	goes_on boolean := nested OR statement_timestamp() <> transaction_timestamp();
	statements healer_ddl.statement[] := ARRAY[s];
	needs jsonb;
	precautions jsonb;
BEGIN
	IF NOT nested AND healer_ddl.noted('query') IS DISTINCT FROM statement_timestamp()::text THEN
		statements := ARRAY(SELECT healer_ddl.rest_of_query(s));
		PERFORM healer_ddl.note('query', statement_timestamp()::text);
	END IF;
	PERFORM healer_ddl.note('attempt', (hashtext(concat(author, s.sql)) & 2147483647)::text) WHERE first;
	-- the strongest comes last
	SELECT jsonb_object_agg(rel, need ORDER BY need DESC) FILTER (WHERE need <> 'precaution'),
		jsonb_object_agg(rel, need) FILTER (WHERE need = 'precaution' AND goes_on)
	INTO needs, precautions FROM (
		WITH named AS (SELECT n.*, code FROM unnest(statements) one, healer_ddl.needs_of(one, author) n)
		SELECT rel, need FROM named WHERE need IS NOT NULL
		UNION SELECT healer_ddl.linked_tables(rel, code), 'exclusive' FROM named WHERE need IN ('exclusive', 'discard')
		UNION SELECT relid, 'exclusive' FROM healer_ddl.recent
		WHERE first AND deed = 'contended' AND content::text = healer_ddl.noted('attempt')
			-- another role's attempt may have the same number
			AND has_table_privilege(author ->> 'role', relid, 'UPDATE, DELETE, TRUNCATE, REFERENCES')
	) n WHERE healer_ddl.has_other_writers(rel);
	PERFORM healer_ddl.lock_tables(needs, false), healer_ddl.lock_tables(precautions, true);
	PERFORM healer_ddl.note('begun', 'on');
END $$;

-- Locks a table on the other nodes, if PostgreSQL has let the caller lock it here.
CREATE OR REPLACE FUNCTION healer_ddl.lock_elsewhere(rel regclass) RETURNS void
LANGUAGE plpgsql STRICT SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on SET quote_all_identifiers = off
SET jit = off AS $$
BEGIN
	PERFORM FROM pg_locks WHERE pid = pg_backend_pid() AND relation = rel AND mode = 'ShareUpdateExclusiveLock';
	IF NOT FOUND THEN
		RAISE insufficient_privilege USING MESSAGE = format('this transaction has not locked %s', rel);
	ELSIF healer_ddl.keeps_snapshot() THEN
		RAISE invalid_transaction_state USING
			MESSAGE = 'healer_ddl.lock_table needs the isolation level READ COMMITTED',
			DETAIL = 'The snapshot of this transaction lacks the rows that are written until it has the lock.';
	END IF;
	PERFORM healer_ddl.lock_tables(jsonb_build_object(rel::oid, 'exclusive'), false) FROM pg_class
	WHERE oid = rel AND healer_ddl.takes_locks(pg_get_userbyid(relowner)) AND healer_ddl.has_other_writers(rel);
END $$;

-- LOCK TABLE on all nodes, for a migration that uses a table before its first DDL. It has the caller's rights.
CREATE OR REPLACE FUNCTION healer_ddl.lock_table(rel regclass) RETURNS void LANGUAGE plpgsql STRICT
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	name text := rel;
BEGIN
	IF NOT EXISTS (SELECT FROM pg_class WHERE oid = rel AND pg_has_role(relowner, 'USAGE')) THEN
		RAISE insufficient_privilege USING MESSAGE = format('must be owner of table %s', name);
	END IF;
	-- this mode lets the rows in flight arrive
	EXECUTE format('LOCK ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', name);
	PERFORM healer_ddl.lock_elsewhere(name::regclass);
	EXECUTE format('LOCK %s', name);
END $$;

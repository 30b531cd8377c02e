-- What a statement's text says about its locks. Only the list of harmless statements has to be right. A table that is
-- not foreseen here is locked after the statement, when rows in flight can make that fail: see statements.sql.

-- How a statement blocks the writers of its tables: share if readers go on, or else exclusive; NULL if it does not.
-- It is harmless if a row that was written before it may as well have been written after it.
CREATE OR REPLACE FUNCTION healer_ddl.effect_of(s healer_ddl.statement, OUT mode text, OUT harmless boolean)
LANGUAGE plpgsql STABLE AS $$
DECLARE
	words text := lower(regexp_replace(s.code, ' ?("[^"]*")+ ?', ' x ', 'g'));
	actions text := substring(words FROM '^alter table (?:if exists )?(?:only )?[^ .*]+(?: ?\. ?[^ .*]+)*[ *]+(.*)');
	outside text;
BEGIN
	IF words LIKE 'create %' AND words ~ '^create (unique index|(or replace |constraint )*trigger)\M' THEN
		SELECT 'share', false INTO mode, harmless;
	ELSIF healer_ddl.says(words, 'concurrently', '\mconcurrently\M') THEN
		harmless := true;
	ELSIF words LIKE 'create %' AND words ~ '^create (unlogged )?(table|index)\M' THEN
		SELECT 'share', true INTO mode, harmless;
	ELSIF actions IS NULL THEN
		harmless := words ~ '^(comment|grant|revoke|refresh|reindex|select|with|\w+ (publication|subscription)'
			'|alter (sequence|index|.* (add value|owner to))'
			'|create (or replace )?(function|procedure|view|materialized|type|domain|sequence|schema|extension))\M';
		mode := CASE WHEN NOT harmless THEN 'exclusive' END;
	ELSE
		WHILE outside IS DISTINCT FROM actions LOOP
			outside := actions;
			actions := regexp_replace(actions, '\([^()]*\)', ' ', 'g');
		END LOOP;
		SELECT min(CASE WHEN healer_ddl.says(action, 'foreign', '^add (constraint \S+ )?foreign key\M') THEN 'share'
				ELSE 'exclusive' END),
			bool_and(action ~ '^(owner to|replica identity full|(en|dis)able trigger all|add)\M'
				AND action !~ '\m(not null|check|unique|key|references|exclude|generated)\M'
					'|^add (column )?(if not exists )?(?!column )\S+ (small|big)?serial\d?\M'
				AND NOT (strpos(action, ' default') > 0 AND healer_ddl.may_vary(s))) IS NOT FALSE
		INTO mode, harmless FROM string_to_table(actions, ',') listed, btrim(listed) action
		WHERE action !~ '^((validate|rename) constraint|(re)?set$|alter (column )?\S+ set statistics)';
	END IF;
END $$;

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
		RETURN QUERY SELECT c.oid FROM healer_ddl.resolve(name, author) id LEFT JOIN pg_index ON indexrelid = id
		JOIN pg_class c ON c.oid = coalesce(indrelid, id) JOIN pg_namespace n ON n.oid = relnamespace
		WHERE CASE kind WHEN 'references' THEN has_any_column_privilege(role, c.oid, 'REFERENCES')
			ELSE pg_has_role(role, relowner, 'USAGE') OR pg_has_role(role, nspowner, 'USAGE') END
			AND (indrelid IS NULL OR NOT healer_ddl.stays(c.tableoid, id, 0));
	END IF;
END $$;

-- The tables that a statement names, to judge by the word before each name. parent is set for those that it references.
CREATE OR REPLACE FUNCTION healer_ddl.named_tables(s healer_ddl.statement, author jsonb)
RETURNS TABLE (rel oid, parent boolean) LANGUAGE plpgsql AS $$
DECLARE
	word constant text := '(?:(?:"[^"]+")+|(?:_|[^[:punct:]\d\s])[^\s".,;()*]*)';
	name constant text := format('%1$s(?: ?\. ?%1$s)*', word);
	code text := lower(s.code);
BEGIN
	RETURN QUERY SELECT coalesce(relid::oid, id), kind = 'references'
	FROM regexp_matches(s.code, format('"[^"]*"|(?:^(?:alter|drop) (\w+)|\m(on|references|(?:at|de)tach partition))\M ?'
			'(?:if exists\M ?)?(?:only\M ?)?(%1$s(?: ?[.,] ?%1$s)*)', word), 'gi') m,
		lower(coalesce(m[1], m[2])) kind, regexp_matches(m[3], name, 'g') listed,
		healer_ddl.tables_behind(kind, listed[1], author) id
		-- a partition's rows can be written through its ancestors
		LEFT JOIN pg_partition_ancestors(id) ON starts_with(code, 'drop')
	WHERE kind IN ('index', 'schema', 'type', 'domain') OR m[2] IS NOT NULL
		OR kind = 'table' AND strpos(code, 'attach partition') = 0;
END $$;

-- The tables at the other end of those foreign keys that a statement drops or makes anew, to judge by the names in it.
CREATE OR REPLACE FUNCTION healer_ddl.linked_tables(rel oid, code text) RETURNS SETOF oid LANGUAGE sql STABLE AS $$
	SELECT CASE rel WHEN conrelid THEN confrelid ELSE conrelid END FROM pg_constraint
	JOIN pg_attribute ON attrelid = rel AND attnum = ANY (CASE rel WHEN conrelid THEN conkey ELSE confkey END)
	WHERE contype = 'f' AND conparentid = 0 AND rel IN (conrelid, confrelid) AND code ~* '\m(type|drop)\M'
		AND (code ~* '^drop (table|schema|type|domain)\M'
			OR ARRAY[lower(attname), lower(conname)] && regexp_split_to_array(lower(code), '\W+'))
$$;

-- The tables that a statement will block. needed is false where it is harmless, as it is on a table that no other node
-- writes. What stays on this node needs nothing.
CREATE OR REPLACE FUNCTION healer_ddl.needs_of(s healer_ddl.statement, author jsonb)
RETURNS TABLE (rel oid, mode text, needed boolean) LANGUAGE plpgsql AS $$
DECLARE
	effect record := healer_ddl.effect_of(s);
	member text[];
BEGIN
	IF effect.mode IS NULL OR healer_ddl.is_repacking('{repack}') AND s.code ~* '\m(repack_trigger|index_\d+)\M' THEN
		RETURN;
	ELSIF healer_ddl.settings() -> 'local' <> '[]' THEN
		member := parse_ident(
			healer_ddl.name_after(s.code, '^\w+ (?:or replace )?(?:trigger|policy)\M ?(?:if exists\M ?)?'), false);
	END IF;
	RETURN QUERY WITH named AS MATERIALIZED (
			SELECT * FROM healer_ddl.named_tables(s, author) t WHERE NOT healer_ddl.switches_local(s, t.rel)
				AND NOT healer_ddl.is_local(parse_ident(t.rel::regclass::text) || member)),
		tables(id, mode) AS (
			SELECT t.rel, CASE WHEN parent THEN 'share' ELSE effect.mode END FROM named t
			UNION SELECT healer_ddl.linked_tables(t.rel, s.code), effect.mode FROM named t
			WHERE effect.mode = 'exclusive' AND NOT parent)
	SELECT *, NOT effect.harmless
		AND EXISTS (SELECT FROM named t WHERE NOT parent AND healer_ddl.has_other_writers(t.rel))
	FROM tables;
END $$;

-- Which objects stay on their node. Agents follow the same rules when they compare the catalogs.

-- Whether a pattern of schema.local names an object, or something that it belongs to.
CREATE OR REPLACE FUNCTION healer_ddl.is_local(path text[]) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
	IF healer_ddl.settings() -> 'local' = '[]' THEN
		RETURN false;
	END IF;
	RETURN EXISTS (
		SELECT FROM jsonb_array_elements_text(healer_ddl.settings() -> 'local') pattern,
			generate_series(1, cardinality(path)) n
		WHERE array_to_string(path[:n], '.') LIKE replace(regexp_replace(pattern, '([%_\\])', '\\\1', 'g'), '*', '%'));
END $$;

-- pg_repack names its objects after OIDs, which differ between the nodes.
CREATE OR REPLACE FUNCTION healer_ddl.is_repacking(path text[]) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
	IF path[1] = 'repack' OR path[2] LIKE 'index%' AND path[2] ~ '^index_\d+$' THEN
		RETURN EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_repack');
	END IF;
	RETURN false;
END $$;

-- Whether an object stays because of what it is, or is called. names is as in pg_identify_object_as_address().
CREATE OR REPLACE FUNCTION healer_ddl.stays_itself(class oid, names text[]) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
	IF class IN ('pg_type'::regclass, 'pg_constraint'::regclass) AND cardinality(names) = 1 THEN
		names := parse_ident(names[1], false);
	END IF;
	RETURN (starts_with(names[1], 'pg_temp') OR names[1] = 'healer_ddl') IS TRUE
		OR class IN ('pg_largeobject'::regclass, 'pg_largeobject_metadata'::regclass)
		OR healer_ddl.is_local(names) OR healer_ddl.is_repacking(names);
END $$;

-- What an object cannot be made without. A replicated table must not cease to follow because of a column's type, so it
-- goes with its parent alone, like a partition.
CREATE OR REPLACE FUNCTION healer_ddl.foundations(class oid, id oid) RETURNS SETOF pg_depend
LANGUAGE plpgsql STABLE ROWS 3 AS $$
DECLARE
	shared boolean;
BEGIN
	SELECT relispartition OR healer_ddl.is_replicated(id) OR EXISTS (SELECT FROM healer_ddl.mesh_publications_of(id))
	INTO shared FROM pg_class WHERE (tableoid, oid) = (class, id) AND relkind IN ('r', 'p');
	RETURN QUERY SELECT d.* FROM (
		SELECT class, id
		-- a view's rule, and the columns of a composite type
		UNION ALL SELECT classid, objid FROM pg_depend
		WHERE (refclassid, refobjid, deptype) = (class, id, 'i')
			AND (classid = 'pg_rewrite'::regclass OR class = 'pg_type'::regclass)
	) part(classid, objid) JOIN pg_depend d USING (classid, objid)
	WHERE refobjid >= 16384 AND (deptype IN ('a', 'i') OR deptype = 'n' AND shared IS NOT TRUE)
		-- extensions are on all nodes
		AND NOT EXISTS (SELECT FROM pg_depend m JOIN pg_extension e ON e.oid = m.refobjid AND extname <> 'pg_repack'
			WHERE (m.classid, m.objid, m.deptype) = (d.refclassid, d.refobjid, 'e'));
END $$;

-- Something that stays, on which an object depends; NULL if there is none. Healer's own objects are on all nodes.
CREATE OR REPLACE FUNCTION healer_ddl.local_foundation(class oid, id oid) RETURNS text LANGUAGE plpgsql STABLE
SET jit = off AS $$
BEGIN
	IF healer_ddl.settings() -> 'local' = '[]' AND pg_my_temp_schema() = 0 AND NOT healer_ddl.is_repacking('{repack}')
	THEN
		RETURN NULL;
	END IF;
	RETURN (WITH RECURSIVE needed(classid, objid, part) AS (
			SELECT refclassid, refobjid, refobjsubid FROM healer_ddl.foundations(class, id)
			UNION SELECT refclassid, refobjid, refobjsubid FROM needed n, healer_ddl.foundations(n.classid, n.objid))
		SELECT pg_describe_object(classid, objid, part) FROM needed, pg_identify_object_as_address(classid, objid, part)
		WHERE object_names[1] !~ '^healer_ddl($|\.)' AND healer_ddl.stays_itself(classid, object_names) LIMIT 1);
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.stays(class oid, id oid, part integer) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN healer_ddl.stays_itself(class, (pg_identify_object_as_address(class, id, part)).object_names)
		OR healer_ddl.local_foundation(class, id) IS NOT NULL;
END $$;

-- Whether ALTER TABLE does nothing but enable or disable a trigger or a rule that stays.
-- Its event names only the table.
CREATE OR REPLACE FUNCTION healer_ddl.switches_local(s healer_ddl.statement, rel oid) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
	pattern constant text := '^[^,]*\m(?:enable|disable) (?:always |replica )?(trigger|rule) ?((?:"[^"]*")+|[^\s",]+)$';
	words text[] := CASE WHEN healer_ddl.mentions(s.code, 'enable') OR healer_ddl.mentions(s.code, 'disable')
		THEN regexp_match(s.code, pattern, 'i') END;
	named name := (parse_ident(words[2], false))[1];
BEGIN
	IF lower(words[1]) = 'trigger' THEN
		PERFORM FROM pg_trigger WHERE (tgrelid, tgname) = (rel, named) AND healer_ddl.stays(tableoid, oid, 0);
	ELSIF lower(words[1]) = 'rule' THEN
		PERFORM FROM pg_rewrite WHERE (ev_class, rulename) = (rel, named) AND healer_ddl.stays(tableoid, oid, 0);
	END IF;
	RETURN FOUND;
END $$;

-- A GRANT or REVOKE without the relations that stay; NULL if none is left. Its event names no object. On another node,
-- the name of a temporary table would mean the table that it hides.
CREATE OR REPLACE FUNCTION healer_ddl.shared_grant(s healer_ddl.statement) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	word constant text := '(?:(?:"[^"]*")+|[^\s",.()]+)';
	parts text[] := regexp_match(s.code,
		format(
			'^((?:"[^"]*"|[^"])*\mon\M ?(?:table\M ?|sequence\M ?)?)(%1$s(?: ?[.,] ?%1$s)*)( ?\m(?:to|from)\M.*)$',
			word),
		'i');
	shared text;
	whole boolean;
BEGIN
	IF s.code ~* '^[^"]* on large object ' THEN
		RETURN NULL;
	END IF;
	SELECT string_agg(name[1], ',') FILTER (WHERE NOT stays), NOT bool_or(stays) INTO shared, whole
	FROM regexp_matches(parts[2], '(?:"[^"]*"|[^",])+', 'g') name,
		healer_ddl.stays('pg_class'::regclass, healer_ddl.resolve(name[1], healer_ddl.author()), 0) stays;
	RETURN CASE WHEN whole IS NOT FALSE THEN s.sql ELSE parts[1] || shared || parts[3] END;
END $$;

-- Tells the client about a new object that stays, or cannot, unless it has got just what the name asks for.
CREATE OR REPLACE FUNCTION healer_ddl.report_local(class oid, id oid) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
	object record := pg_identify_object_as_address(class, id, 0);
	publication name;
BEGIN
	IF object.type = 'table' THEN
		SELECT pubname INTO publication FROM healer_ddl.mesh_publications_of(id);
	END IF;
	IF publication IS NOT NULL AND healer_ddl.is_repacking(object.object_names) THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'healer: the rows of pg_repack''s own tables would stop replication to the other nodes',
			DETAIL = format('The publication %I includes the schema repack.', publication),
			HINT = 'Publish your tables by name or by schema. --only-indexes works without that.';
	ELSIF publication IS NOT NULL THEN
		RAISE WARNING 'healer: a row of % will stop replication to each node that lacks this table', id::regclass USING
			DETAIL = format('schema.local keeps it on this node, but the publication %I includes it.', publication),
			HINT = 'Make it UNLOGGED, move it to a schema that is not published, or create it on each node.';
	ELSIF healer_ddl.stays_itself(class, object.object_names) THEN
		RETURN;
	ELSIF object.type = 'table' THEN
		RAISE WARNING 'healer: table % and its rows stay on this node, as % does',
			id::regclass, healer_ddl.local_foundation(class, id);
	ELSIF healer_ddl.settings() -> 'local' <> '[]' THEN
		-- otherwise it depends on a temporary object, and ends with the session anyway
		RAISE NOTICE 'healer: % stays on this node, as % does',
			pg_describe_object(class, id, 0), healer_ddl.local_foundation(class, id);
	END IF;
END $$;

-- A replicated table follows even if the type of a column stays. A temporary one can be on no other node.
CREATE OR REPLACE FUNCTION healer_ddl.check_column_types(rel regclass) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
	t record;
BEGIN
	FOR t IN
		SELECT DISTINCT refobjid::regtype AS type, typnamespace = pg_my_temp_schema() AS temporary
		FROM pg_depend d JOIN pg_type y ON (y.tableoid, y.oid) = (refclassid, refobjid)
		WHERE (classid, objid) = ('pg_class'::regclass, rel) AND age(d.xmin) <= 0
	LOOP
		IF t.temporary THEN
			RAISE feature_not_supported USING HINT = 'Create the type in an ordinary schema.',
				MESSAGE = format('healer: %s cannot be replicated with the temporary type %s', rel, t.type);
		ELSIF healer_ddl.stays('pg_type'::regclass, t.type, 0) THEN
			RAISE WARNING 'healer: % will stop replication to each node that lacks the type %', rel, t.type USING
				DETAIL = 'schema.local keeps the type on this node.', HINT = 'Create it on each node.';
		END IF;
	END LOOP;
END $$;

-- An event trigger is told what a command has done, but not its text. These functions find that in the string which the client,
-- a function or a DO block has sent.

IF to_regtype('healer_ddl.statement') IS NULL THEN
	CREATE TYPE healer_ddl.statement AS (
		-- sql has no comments. code has no string constants either, and single spaces, so that patterns can be matched in it.
		sql text, code text,
		-- stop is the offset of the first byte after it.
		stop integer);
END IF;

-- The offset after the token at offset at, which begins with a quote, a dollar sign, a dash or a slash. It follows scan.l.
CREATE OR REPLACE FUNCTION healer_ddl.token_end(source bytea, at integer, escapes boolean) RETURNS integer LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
	size integer := length(source);
	opening integer := get_byte(source, at);
	i integer := at + 1;
	depth integer := 1;
	c integer;
	tag bytea;
BEGIN
	IF opening IN (34, 39) THEN
		-- " and '
		WHILE i < size LOOP
			c := get_byte(source, i);
			IF c = opening AND substr(source, i + 2, 1) <> substr(source, at + 1, 1) THEN
				RETURN i + 1;
			END IF;
			i := i + CASE WHEN c = opening OR c = 92 AND escapes THEN 2 ELSE 1 END;
		END LOOP;
	ELSIF opening = 45 THEN
		-- two dashes
		WHILE i < size LOOP
			EXIT WHEN get_byte(source, i) IN (10, 13);
			i := i + 1;
		END LOOP;
	ELSIF opening = 47 THEN
		-- a slash and a star; such comments nest
		i := at + 2;
		WHILE i < size AND depth > 0 LOOP
			c := CASE substr(source, i + 1, 2) WHEN '/*' THEN 1 WHEN '*/' THEN -1 ELSE 0 END;
			depth := depth + c;
			i := i + 1 + abs(c);
		END LOOP;
	ELSE
		WHILE i < size LOOP
			c := get_byte(source, i);
			EXIT WHEN c = 36;
			IF NOT healer_ddl.in_word(c) OR i = at + 1 AND c BETWEEN 48 AND 57 THEN
				-- a parameter
				RETURN at + 1;
			END IF;
			i := i + 1;
		END LOOP;
		tag := substr(source, at + 1, i - at + 1);
		i := coalesce(i + nullif(position(tag IN substr(source, i + 2)), 0) + length(tag), size);
	END IF;
	RETURN least(i, size);
END $$;

CREATE OR REPLACE FUNCTION healer_ddl.in_word(c integer) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
	SELECT c BETWEEN 97 AND 122 OR c BETWEEN 65 AND 90 OR c BETWEEN 48 AND 57 OR c IN (36, 95) OR c > 127
$$;

-- The statement that begins at an offset. A semicolon does not end it within parentheses, as of a rule, or within BEGIN ATOMIC.
CREATE OR REPLACE FUNCTION healer_ddl.statement_at(source bytea, at integer, conforming boolean) RETURNS healer_ddl.statement LANGUAGE plpgsql STABLE AS $$
DECLARE
	size integer := length(source);
	encoding name := getdatabaseencoding();
	i integer := at;
	copied integer := at;
	depth integer := 0;
	sql text[] := '{}';
	code text[] := '{}';
	c integer;
	plain text;
	token text;
BEGIN
	WHILE i < size LOOP
		c := get_byte(source, i);
		IF c > 59 OR c NOT IN (34, 36, 39, 40, 41, 45, 47, 59) THEN
			i := i + 1;
		ELSIF c IN (34, 39) OR substr(source, i + 1, 2) IN ('--', '/*') OR c = 36 AND (i = copied OR NOT healer_ddl.in_word(get_byte(source, greatest(i - 1, 0)))) THEN
			plain := convert_from(substr(source, copied + 1, i - copied), encoding);
			copied := healer_ddl.token_end(source, i, c = 39 AND (NOT conforming OR right(plain, 2) ~* '(^|\W)e$'));
			token := CASE WHEN c IN (45, 47) THEN ' ' ELSE convert_from(substr(source, i + 1, copied - i), encoding) END;
			sql := array_append(sql, plain || token);
			code := array_append(code, regexp_replace(plain, '\s+', ' ', 'g') || CASE WHEN c IN (36, 39) AND token <> '$' THEN '''''' ELSE token END);
			i := copied;
		ELSE
			depth := depth + CASE c WHEN 40 THEN 1 WHEN 41 THEN -1 ELSE 0 END;
			EXIT WHEN c = 59 AND depth = 0 AND array_to_string(code, '') || convert_from(substr(source, copied + 1, i - copied), encoding)
				!~* '^\s*create\s+(or\s+replace\s+)?(function|procedure)\M.*\mbegin\s+atomic\M(?!(.*;)?\s*end\s*$)';
			i := i + 1;
		END IF;
	END LOOP;
	plain := convert_from(substr(source, copied + 1, i - copied), encoding);
	RETURN ROW(btrim(array_to_string(sql, '') || plain, E' \t\r\n\f'),
		btrim(regexp_replace(array_to_string(code, '') || regexp_replace(plain, '\s+', ' ', 'g'), '("[^"]*")| +( )', '\1\2', 'g')), i + 1);
END $$;

-- Whether a statement can have fired an event trigger with this tag. Those about roles, databases and other objects of the
-- whole server fire none.
CREATE OR REPLACE FUNCTION healer_ddl.fires(code text, tag text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
	SELECT CASE WHEN tag = 'SELECT INTO' THEN code ~* '^(select|with|\().*(?<!\m(insert|merge) )\minto\M'
		ELSE code ~* ('^' || split_part(tag, ' ', 1) || '\M')
			AND code !~* '^(create|alter|drop) (role|user(?! mapping (for|if)\M)|group|database|tablespace|event trigger|system)\M'
			AND code !~* '^(comment|security label( for \S+)?) on (role|database|tablespace|event trigger)\M'
			AND code !~* '^(grant|revoke)\M(?!.*\mon\M)'
			AND code !~* '^(grant|revoke)\M.*\mon (database|tablespace|parameter) (?!(to|from)\M|,)' END
$$;

-- The next statement from an offset on that fits the tag.
CREATE OR REPLACE FUNCTION healer_ddl.next_statement(source bytea, at integer, tag text) RETURNS healer_ddl.statement LANGUAGE plpgsql STABLE AS $$
DECLARE
	s healer_ddl.statement;
BEGIN
	WHILE at < length(source) LOOP
		s := healer_ddl.statement_at(source, at, current_setting('healer_ddl.conforming')::boolean);
		IF tag IS NULL AND s.code <> '' OR healer_ddl.fires(s.code, tag) THEN
			RETURN s;
		END IF;
		at := s.stop;
	END LOOP;
	RETURN NULL;
END $$;

-- The statement with a number, among those that fit the tag; among all if that is NULL.
CREATE OR REPLACE FUNCTION healer_ddl.nth_statement(source bytea, n integer, tag text) RETURNS healer_ddl.statement LANGUAGE plpgsql STABLE AS $$
DECLARE
	s healer_ddl.statement := ROW(NULL, NULL, 0);
BEGIN
	FOR i IN 1..n LOOP
		s := healer_ddl.next_statement(source, s.stop, tag);
		EXIT WHEN s IS NULL;
	END LOOP;
	RETURN s;
END $$;

-- The running statement of the client's query string. If finished is set, the next call finds the one after it.
CREATE OR REPLACE FUNCTION healer_ddl.client_statement(tag text, finished boolean) RETURNS healer_ddl.statement LANGUAGE plpgsql AS $$
DECLARE
	source bytea := convert_to(current_query(), getdatabaseencoding());
	began bigint := extract(epoch FROM statement_timestamp()) * 1000000;
	done integer := 0;
	s healer_ddl.statement;
BEGIN
	BEGIN
		IF currval('healer_ddl.query_began') = began THEN
			done := currval('healer_ddl.query_done');
		END IF;
	EXCEPTION WHEN object_not_in_prerequisite_state THEN
		-- it is the session's first
	END;
	s := healer_ddl.next_statement(source, done, tag);
	IF finished AND s.stop < length(source) THEN
		PERFORM setval('healer_ddl.query_began', began), setval('healer_ddl.query_done', s.stop);
	END IF;
	RETURN s;
END $$;

-- The same for a string that a function runs. An error ends such a string and restores the settings, so they can count its
-- statements. They count instead of holding an offset, by which a client could point into a constant of another role's function.
CREATE OR REPLACE FUNCTION healer_ddl.nested_statement(context text, tag text, finished boolean) RETURNS healer_ddl.statement LANGUAGE plpgsql AS $$
DECLARE
	source bytea := convert_to(regexp_replace(substr(context, length('SQL statement "') + 1),
		'"(\n(PL/\w+ |SQL (statement|function|expression) "|Traceback ).*)?$', ''), getdatabaseencoding());
	counts jsonb := coalesce(nullif(current_setting('healer_ddl.counts', true), ''), '{}');
	key text := md5(context) || CASE tag WHEN 'SELECT INTO' THEN tag ELSE split_part(tag, ' ', 1) END;
	n integer := coalesce((counts ->> key)::integer, 0) + 1;
	s healer_ddl.statement := healer_ddl.nth_statement(source, n, tag);
BEGIN
	IF finished THEN
		counts := CASE WHEN healer_ddl.next_statement(source, s.stop, tag) IS NULL THEN counts - key ELSE counts || jsonb_build_object(key, n) END;
		PERFORM set_config('healer_ddl.counts', counts::text, true);
	END IF;
	RETURN s;
END $$;

-- The statement of a function in the language SQL, which the context names without its schema and arguments. NULL if that leaves doubt.
CREATE OR REPLACE FUNCTION healer_ddl.function_statement(context text, tag text) RETURNS healer_ddl.statement LANGUAGE sql STABLE AS $$
	SELECT CASE WHEN count(DISTINCT s.sql) = 1 THEN ROW(min(s.sql), min(s.code), 0)::healer_ddl.statement END
	FROM regexp_match(context, '^SQL function "([^\n]*)" statement (\d+)') called
	JOIN pg_proc p ON p.proname = called[1] AND p.prolang = (SELECT oid FROM pg_language WHERE lanname = 'sql'),
	healer_ddl.nth_statement(convert_to(p.prosrc, getdatabaseencoding()), called[2]::integer, NULL) s
	WHERE healer_ddl.fires(s.code, tag)
$$;

-- Finding a statement takes long, and applications make temporary tables all the time. So the triggers first glance at the text around
-- the running statement: the context of the trigger if a function runs it, or else the client's query string.
CREATE OR REPLACE FUNCTION healer_ddl.text_around(context text) RETURNS text LANGUAGE sql STABLE AS $$
	SELECT CASE WHEN strpos(context, E'\n') > 0 THEN context ELSE current_query() END
$$;

-- Whether no statement follows the running one, so that nothing depends on counting it.
CREATE OR REPLACE FUNCTION healer_ddl.stands_alone(context text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT strpos(rtrim(healer_ddl.text_around(context), E'; \t\r\n'), ';') = 0
$$;

-- Whether each CREATE around the running statement says TEMPORARY. Then none is recorded, so none has to be counted.
CREATE OR REPLACE FUNCTION healer_ddl.all_temporary(context text) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT healer_ddl.text_around(context) COLLATE "C" !~* '\mcreate\M(?!\s+(global\s+|local\s+)?temp)'
$$;

-- The statement that has fired the trigger; NULL if it cannot be found. The context of an error is the only place that has the text
-- of what a function runs. Its first lines are Healer's own functions.
CREATE OR REPLACE FUNCTION healer_ddl.running_statement(tag text, finished boolean) RETURNS healer_ddl.statement LANGUAGE plpgsql SET lc_messages = 'C' AS $$
DECLARE
	context text;
BEGIN
	GET DIAGNOSTICS context = PG_CONTEXT;
	context := regexp_replace(context, '^(PL/pgSQL function healer_ddl\.[^\n]*(\n|$))+', '');
	IF context = '' THEN
		RETURN healer_ddl.client_statement(tag, finished);
	ELSIF starts_with(context, 'SQL statement "') THEN
		RETURN healer_ddl.nested_statement(context, tag, finished);
	END IF;
	RETURN healer_ddl.function_statement(context, tag);
END $$;

-- The name, perhaps with its schema, that follows the first match of a pattern in a statement's code.
CREATE OR REPLACE FUNCTION healer_ddl.name_after(code text, pattern text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT (regexp_match(code, pattern || '((?:(?:(?:"[^"]*")+|[^\s".,;()*]+) ?\. ?){0,2}(?:(?:"[^"]*")+|[^\s".,;()*]+))', 'i'))[1]
$$;

-- The schemas of the author's search path that exist, in their order.
CREATE OR REPLACE FUNCTION healer_ddl.path_of(author jsonb) RETURNS oid[] LANGUAGE sql STABLE AS $$
	SELECT array_remove(ARRAY(SELECT to_regnamespace(s[1])::oid FROM regexp_matches(
		replace(author #>> '{settings,search_path}', '"$user"', quote_ident(author ->> 'role')), '((?:"[^"]+")+|[^\s",]+)', 'g') s), NULL)
$$;

-- The relation that a name means to the author of the statement.
CREATE OR REPLACE FUNCTION healer_ddl.resolve(name text, author jsonb) RETURNS oid LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	parts text[] := parse_ident(name, false);
BEGIN
	RETURN (SELECT c.oid FROM pg_class c JOIN (
			SELECT pg_my_temp_schema(), 0 WHERE cardinality(parts) = 1 OR parts[cardinality(parts) - 1] = 'pg_temp'
			UNION ALL SELECT n.oid, 0 FROM pg_namespace n WHERE n.nspname = parts[cardinality(parts) - 1]::name
			UNION ALL SELECT * FROM unnest(healer_ddl.path_of(author)) WITH ORDINALITY WHERE cardinality(parts) = 1
		) s(id, turn) ON s.id = c.relnamespace WHERE c.relname = parts[cardinality(parts)]::name ORDER BY turn LIMIT 1);
END $$;

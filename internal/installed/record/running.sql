-- An event trigger is told what a command has done, but not its text. These functions find that in the string which the
-- client, a function or a DO block has sent.

-- Whether a statement can have fired an event trigger with this tag. Those about roles, databases and other objects of
-- the whole server fire none.
CREATE OR REPLACE FUNCTION healer_ddl.fires(code text, tag text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
	SELECT CASE WHEN tag = 'SELECT INTO' THEN code ~* '^(select|with|\().*(?<!\m(insert|merge) )\minto\M'
		WHEN starts_with(upper(left(code, 8) COLLATE "C"), split_part(tag, ' ', 1)) IS NOT TRUE THEN false
		WHEN tag IN ('COMMENT', 'SECURITY LABEL')
			THEN code !~* '^(comment|security label( for \S+)?) on (role|database|tablespace|event trigger)\M'
		WHEN tag IN ('GRANT', 'REVOKE')
			THEN code ~* '\mon\M' AND code !~* '\mon (database|tablespace|parameter) (?!(to|from)\M|,)'
		ELSE code !~* '^(create|alter|drop) '
			'(role|user(?! mapping (for|if)\M)|group|database|tablespace|event trigger|system)\M' END
$$;

-- The next statement from an offset on that fits the tag.
CREATE OR REPLACE FUNCTION healer_ddl.next_statement(source bytea, at integer, tag text) RETURNS healer_ddl.statement
LANGUAGE plpgsql STABLE AS $$
DECLARE
	conforming boolean := healer_ddl.noted('caller')::jsonb ->> 'conforming';
	s healer_ddl.statement;
BEGIN
	WHILE at < length(source) LOOP
		s := healer_ddl.statement_at(source, at, conforming);
		IF tag IS NULL AND s.code <> '' OR healer_ddl.fires(s.code, tag) THEN
			RETURN s;
		END IF;
		at := s.stop;
	END LOOP;
	RETURN NULL;
END $$;

-- The statement with a number, among those that fit the tag; among all if that is NULL.
CREATE OR REPLACE FUNCTION healer_ddl.nth_statement(source bytea, n integer, tag text) RETURNS healer_ddl.statement
LANGUAGE plpgsql STABLE AS $$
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
CREATE OR REPLACE FUNCTION healer_ddl.client_statement(tag text, finished boolean) RETURNS healer_ddl.statement
LANGUAGE plpgsql AS $$
DECLARE
	source bytea := convert_to(current_query(), getdatabaseencoding());
	began bigint := extract(epoch FROM statement_timestamp()) * 1000000 + pg_backend_pid();
	done integer := 0;
	s healer_ddl.statement;
BEGIN
	BEGIN
		IF currval('healer_ddl.query_began') = began THEN
			done := currval('healer_ddl.query_done');
		END IF;
	EXCEPTION WHEN object_not_in_prerequisite_state THEN
		-- It is the session's first, unless the string has run DISCARD SEQUENCES.
		IF began IN (healer_ddl.noted('query began')::bigint, pg_sequence_last_value('healer_ddl.query_began')) THEN
			RETURN NULL;
		END IF;
	END;
	s := healer_ddl.next_statement(source, done, tag);
	IF finished AND s.stop < length(source) THEN
		PERFORM setval('healer_ddl.query_began', began), setval('healer_ddl.query_done', s.stop);
		PERFORM healer_ddl.note('query began', began::text);
	END IF;
	RETURN s;
END $$;

-- The string in the first frame of a call stack, which is: SQL statement "string". Nothing is escaped there, so a value
-- can look like the frame's end. The real one leaves no quote, comment or parenthesis open.
CREATE OR REPLACE FUNCTION healer_ddl.string_in(context text) RETURNS bytea LANGUAGE plpgsql STABLE AS $$
DECLARE
	parts text[] := regexp_split_to_array(substr(context, length('SQL statement "') + 1),
		'"(?=\n(PL/\w+ |SQL (statement|function|expression) "|Traceback )|$)');
	conforming boolean := healer_ddl.noted('caller')::jsonb ->> 'conforming';
	source bytea;
	at integer;
BEGIN
	FOR n IN 1..cardinality(parts) - 1 LOOP
		source := convert_to(array_to_string(parts[:n], '"') || E'\n;', getdatabaseencoding());
		at := 0;
		EXIT WHEN n = cardinality(parts) - 1;
		WHILE at < length(source) LOOP
			at := (healer_ddl.statement_at(source, at, conforming)).stop;
		END LOOP;
		EXIT WHEN at = length(source);
	END LOOP;
	RETURN source;
END $$;

-- The running statement of a string that a function runs. An error ends such a string and restores the notes, so they
-- can count its statements.
CREATE OR REPLACE FUNCTION healer_ddl.nested_statement(context text, tag text, finished boolean)
RETURNS healer_ddl.statement
LANGUAGE plpgsql AS $$
DECLARE
	source bytea := healer_ddl.string_in(context);
	key text := md5(context) || CASE tag WHEN 'SELECT INTO' THEN tag ELSE split_part(tag, ' ', 1) END;
	n integer := coalesce(healer_ddl.noted(key)::integer, 0) + 1;
	s healer_ddl.statement := healer_ddl.nth_statement(source, n, tag);
BEGIN
	IF finished THEN
		PERFORM healer_ddl.note(key,
			CASE WHEN healer_ddl.next_statement(source, s.stop, tag) IS NOT NULL THEN n::text END);
	END IF;
	RETURN s;
END $$;

-- The statement of a function in the language SQL, which the context names without its schema and arguments. NULL if
-- that leaves doubt.
CREATE OR REPLACE FUNCTION healer_ddl.function_statement(context text, tag text) RETURNS healer_ddl.statement
LANGUAGE sql STABLE AS $$
	SELECT CASE WHEN count(DISTINCT s.sql) = 1 THEN ROW(min(s.sql), min(s.code), 0)::healer_ddl.statement END
	FROM regexp_match(context, '^SQL function "([^\n]*)" statement (\d+)') called
	JOIN pg_proc p ON p.proname = called[1] AND p.prolang = (SELECT oid FROM pg_language WHERE lanname = 'sql')
		AND NOT pg_is_other_temp_schema(pronamespace),
	healer_ddl.nth_statement(convert_to(p.prosrc, getdatabaseencoding()), called[2]::integer, NULL) s
	WHERE healer_ddl.fires(s.code, tag)
$$;

-- Finding a statement takes long, and applications make temporary tables all the time. So the triggers first glance at
-- the text around the running statement:
-- the context of the trigger if a function runs it, or else the client's query string.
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

-- Whether the text around the running statement shows at a glance that it is about a temporary table.
CREATE OR REPLACE FUNCTION healer_ddl.plainly_temporary(tag text, context text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	dropped name;
BEGIN
	IF tag <> 'DROP TABLE' OR NOT healer_ddl.stands_alone(context) OR strpos(context, E'\nSQL function') > 0 THEN
		RETURN tag LIKE 'CREATE %' AND healer_ddl.all_temporary(context);
	END IF;
	dropped := substring(
		lower(healer_ddl.text_around(context) COLLATE "C") FROM 'drop table (?:if exists )?(\w+);?(?:"\n|$)');
	RETURN dropped IS NOT NULL AND NOT EXISTS (SELECT FROM pg_class WHERE relname = dropped AND relpersistence = 'p');
END $$;

-- The statement that has fired the trigger; NULL if it cannot be found. The context of an error is the only place that
-- has the text of what a function runs. Its first lines are Healer's own functions.
CREATE OR REPLACE FUNCTION healer_ddl.running_statement(tag text, finished boolean) RETURNS healer_ddl.statement
LANGUAGE plpgsql
SET lc_messages = 'C' AS $$
DECLARE
	context text;
BEGIN
	GET DIAGNOSTICS context = PG_CONTEXT;
	context := regexp_replace(context, '^(PL/pgSQL function healer_ddl\.[^\n]*(\n|$))+', '');
	IF context = '' AND healer_ddl.client_role() <> healer_ddl.outer_role() THEN
		-- the client's own text is never taken for another role's
		RETURN NULL;
	ELSIF context = '' THEN
		RETURN healer_ddl.client_statement(tag, finished);
	ELSIF starts_with(context, 'SQL statement "') THEN
		RETURN healer_ddl.nested_statement(context, tag, finished);
	END IF;
	RETURN healer_ddl.function_statement(context, tag);
END $$;

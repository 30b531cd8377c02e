-- Splits SQL into statements, and finds what their names mean.

IF to_regtype('healer_ddl.statement') IS NULL THEN
	CREATE TYPE healer_ddl.statement AS (
		-- sql has no comments. code has no string constants either, and single spaces,
		-- so that patterns can be matched in it.
		sql text, code text,
		-- stop is the offset of the first byte after it.
		stop integer);
END IF;

-- The offset after the token at offset at, which begins with a quote, a dollar sign, a dash or a slash.
-- It follows scan.l.
CREATE OR REPLACE FUNCTION healer_ddl.token_end(source bytea, at integer, escapes boolean) RETURNS integer
LANGUAGE plpgsql IMMUTABLE AS $$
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

-- The statement that begins at an offset.
-- A semicolon does not end it within parentheses, as of a rule, or within BEGIN ATOMIC.
CREATE OR REPLACE FUNCTION healer_ddl.statement_at(source bytea, at integer, conforming boolean)
RETURNS healer_ddl.statement
LANGUAGE plpgsql STABLE AS $$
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
		ELSIF c IN (34, 39) OR substr(source, i + 1, 2) IN ('--', '/*')
			OR c = 36 AND (i = copied OR NOT healer_ddl.in_word(get_byte(source, greatest(i - 1, 0))))
		THEN
			plain := convert_from(substr(source, copied + 1, i - copied), encoding);
			copied := healer_ddl.token_end(source, i,
				c = 39 AND (NOT conforming OR right(plain, 1) IN ('e', 'E') AND right(plain, 2) ~* '(^|\W)e$'));
			token := CASE
				WHEN c IN (45, 47) THEN ' '
				ELSE convert_from(substr(source, i + 1, copied - i), encoding)
			END;
			sql := array_append(sql, plain || token);
			code := array_append(code,
				regexp_replace(plain, '\s+', ' ', 'g')
					|| CASE WHEN c IN (36, 39) AND token <> '$' THEN '''''' ELSE token END);
			i := copied;
		ELSE
			depth := depth + CASE c WHEN 40 THEN 1 WHEN 41 THEN -1 ELSE 0 END;
			IF c = 59 AND depth = 0 THEN
				plain := array_to_string(code, '') || convert_from(substr(source, copied + 1, i - copied), encoding);
				EXIT WHEN NOT healer_ddl.says(plain, 'atomic',
					'^\s*create\s+(or\s+replace\s+)?(function|procedure)\M.*\mbegin\s+atomic\M(?!(.*;)?\s*end\s*$)');
			END IF;
			i := i + 1;
		END IF;
	END LOOP;
	plain := convert_from(substr(source, copied + 1, i - copied), encoding);
	RETURN ROW(
		btrim(array_to_string(sql, '') || plain, E' \t\r\n\f'),
		btrim(regexp_replace(
			array_to_string(code, '') || regexp_replace(plain, '\s+', ' ', 'g'),
			'("[^"]*")| +( )', '\1\2', 'g')),
		i + 1);
END $$;

-- Whether a text has a word in any letter case.
CREATE OR REPLACE FUNCTION healer_ddl.mentions(code text, word text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
	SELECT strpos(lower(code COLLATE "C"), word) > 0
$$;

-- Whether a text matches a pattern that needs a word, in any letter case. A session keeps only 32 compiled patterns. If
-- an ordinary statement met more, each would be compiled anew every time. So tags are compared with LIKE.
CREATE OR REPLACE FUNCTION healer_ddl.says(code text, word text, pattern text) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$
	SELECT healer_ddl.mentions(code, word) AND code ~* pattern
$$;

-- The name, perhaps with its schema, that follows the first match of a pattern in a statement's code.
CREATE OR REPLACE FUNCTION healer_ddl.name_after(code text, pattern text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
	SELECT (regexp_match(code,
		pattern || '((?:(?:(?:"[^"]*")+|[^\s".,;()*]+) ?\. ?){0,2}(?:(?:"[^"]*")+|[^\s".,;()*]+))', 'i'))[1]
$$;

-- The schemas of the author's search path that exist, in their order.
CREATE OR REPLACE FUNCTION healer_ddl.path_of(author jsonb) RETURNS oid[] LANGUAGE sql STABLE AS $$
	SELECT array_remove(ARRAY(
		SELECT to_regnamespace(s[1])::oid
		FROM regexp_matches(
			replace(author #>> '{settings,search_path}', '"$user"', quote_ident(author ->> 'role')),
			'((?:"[^"]+")+|[^\s",]+)', 'g') s
	), NULL)
$$;

-- The relation that a name means to the author of the statement.
CREATE OR REPLACE FUNCTION healer_ddl.resolve(name text, author jsonb) RETURNS oid
LANGUAGE plpgsql STRICT
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	parts text[] := parse_ident(name, false);
BEGIN
	RETURN (SELECT c.oid FROM pg_class c JOIN (
			SELECT pg_my_temp_schema(), 0 WHERE cardinality(parts) = 1 OR parts[cardinality(parts) - 1] = 'pg_temp'
			UNION ALL SELECT n.oid, 0 FROM pg_namespace n WHERE n.nspname = parts[cardinality(parts) - 1]::name
			UNION ALL SELECT * FROM unnest(healer_ddl.path_of(author)) WITH ORDINALITY WHERE cardinality(parts) = 1
		) s(id, turn) ON s.id = c.relnamespace WHERE c.relname = parts[cardinality(parts)]::name ORDER BY turn LIMIT 1);
END $$;

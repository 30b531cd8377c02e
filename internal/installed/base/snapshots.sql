-- SQL reads the catalogs with the client's snapshot, which may be old, while PostgreSQL acts on their present state.

CREATE OR REPLACE FUNCTION healer_ddl.keeps_snapshot() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
$$;

-- pg_xact_status() of a recent transaction.
CREATE OR REPLACE FUNCTION healer_ddl.status_of(id xid) RETURNS text LANGUAGE sql AS $$
	SELECT pg_xact_status((own::text::bigint + age(own::xid) - age(id))::text::xid8) FROM pg_current_xact_id() own
$$;

-- Whether this transaction has written a recent row that it sees. Its subtransactions have later ids than it has.
CREATE OR REPLACE FUNCTION healer_ddl.is_own(writer xid) RETURNS boolean LANGUAGE sql AS $$
	SELECT CASE WHEN age(pg_current_xact_id()::xid) >= age(writer)
		THEN healer_ddl.status_of(writer) = 'in progress' ELSE false END
$$;

-- Fails if another transaction has made or altered a relation since the snapshot. Healer would go by a former owner,
-- and could miss even what this transaction has changed.
CREATE OR REPLACE FUNCTION healer_ddl.require_current(rel regclass) RETURNS void LANGUAGE plpgsql STRICT AS $$
BEGIN
	IF NOT healer_ddl.keeps_snapshot() THEN
		RETURN;
	END IF;
	PERFORM FROM (
		SELECT xmax FROM pg_class WHERE oid = rel
		UNION ALL SELECT xmax FROM pg_attribute WHERE attrelid = rel
		UNION ALL SELECT xmax FROM pg_trigger WHERE tgrelid = rel) seen(replacer)
	WHERE CASE WHEN age(replacer) <= age(pg_snapshot_xmin(pg_current_snapshot())::xid)
		THEN healer_ddl.status_of(replacer) = 'committed' END;
	-- ALTER TABLE leaves the system columns alone, so they show a table's age
	IF FOUND OR NOT EXISTS (
		SELECT FROM pg_class LEFT JOIN pg_attribute ON (attrelid, attnum) = (rel, -1)
		WHERE oid = rel AND (attnum = -1 OR relkind NOT IN ('r', 'p')))
	THEN
		RAISE serialization_failure USING HINT = 'Run the transaction again.',
			MESSAGE = format('healer: %s was made or altered after the snapshot of this transaction', rel);
	END IF;
END $$;

-- Fails if a role, or one that a statement may name, was made or renamed since the snapshot. The statement would stay
-- on this node, or stop the others.
CREATE OR REPLACE FUNCTION healer_ddl.require_current_roles(role text, code text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	missed name;
BEGIN
	IF NOT healer_ddl.keeps_snapshot() THEN
		RETURN;
	END IF;
	SELECT named INTO missed
	FROM regexp_matches(concat(quote_ident(role), ' ', code), '(?:"[^"]+")+|[[:alpha:]_][\w$]*', 'g') word,
		LATERAL (SELECT (parse_ident(word[1], false))[1]::name) w(named), to_regrole(quote_ident(named)) id
	WHERE id IS NOT NULL AND NOT EXISTS (SELECT FROM pg_authid WHERE (oid, rolname) = (id, named));
	IF FOUND THEN
		RAISE serialization_failure USING HINT = 'Run the transaction again.',
			MESSAGE = format('healer: the role %I was made or renamed after the snapshot of this transaction', missed);
	END IF;
END $$;

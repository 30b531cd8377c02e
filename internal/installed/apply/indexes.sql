-- PostgreSQL names a partition's indexes by their columns, and numbers those that would have the same name. It does so
-- in the order of the parent's indexes in the catalogs, which differs between nodes. So a record that makes such
-- indexes says which has which name.

-- The indexes that the table and its partitions have from their parents, where any of them may be numbered; NULL if
-- there are none.
CREATE OR REPLACE FUNCTION healer_ddl.numbered_indexes(rel oid) RETURNS jsonb LANGUAGE sql STABLE STRICT AS $$
	SELECT jsonb_agg(jsonb_build_object('partition', partition::text, 'root', root::text, 'name', name)) FROM (
		SELECT indrelid::regclass, pg_partition_root(indexrelid), relname,
			bool_or(relname ~ '\d$') OVER (PARTITION BY indrelid)
		FROM pg_index JOIN pg_class ON oid = indexrelid
		WHERE relispartition AND indrelid = ANY (ARRAY(SELECT healer_ddl.tree(rel)))
	) i(partition, root, name, numbered) WHERE numbered
$$;

-- Gives this node's indexes the names in a record, unless another object has one of them.
CREATE OR REPLACE FUNCTION healer_ddl.name_indexes(r jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	indexes oid[];
	names text[];
	holders oid[];
BEGIN
	SELECT array_agg(c.oid), array_agg(w.name), array_agg(holder.oid) FILTER (WHERE holder.oid IS NOT NULL)
	INTO indexes, names, holders
	FROM jsonb_to_recordset(r -> 'indexes') w(partition text, root text, name text)
	JOIN pg_index ON indrelid = to_regclass(w.partition) AND pg_partition_root(indexrelid) = to_regclass(w.root)
	JOIN pg_class c ON c.oid = indexrelid AND c.relname <> w.name AND pg_has_role(r ->> 'role', c.relowner, 'USAGE')
	LEFT JOIN pg_class holder ON holder.relname = w.name AND holder.relnamespace = c.relnamespace;
	IF NOT holders <@ indexes THEN
		RETURN;
	END IF;
	PERFORM healer_ddl.run(r ->> 'role', format('ALTER INDEX %s RENAME TO %I', id::regclass, 'healer_index_' || id))
	FROM unnest(holders) id;
	PERFORM healer_ddl.run(r ->> 'role', format('ALTER INDEX %s RENAME TO %I', id::regclass, name))
	FROM unnest(indexes, names) i(id, name);
END $$;

package schema

// IdentityKeySQL selects the columns of the replica identity of the table c: NULL for FULL, and no row if it has none. Unlike
// pg_get_replica_identity_index, it does not lock the table.
const IdentityKeySQL = `
    SELECT NULL::int2[] WHERE c.relreplident = 'f'
    UNION ALL
    SELECT (i.indkey::int2[])[:i.indnkeyatts - 1] FROM pg_catalog.pg_index i
    WHERE i.indrelid = c.oid AND i.indisvalid AND i.indimmediate
      AND CASE c.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident END`

// identitySQL is the condition that the table c has a replica identity which PostgreSQL accepts for updates and deletes
// (CheckCmdReplicaIdentity in execReplication.c).
const identitySQL = `EXISTS (SELECT FROM (` + IdentityKeySQL + ` OFFSET 0) identity(key)
  WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_publication p
    LEFT JOIN pg_catalog.pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
    WHERE (p.pubupdate OR p.pubdelete) AND (` + unlistedSQL + ` OR ` + filteredSQL + ` OR ` + generatedSQL + `) OFFSET 0))`

// These are the reasons for which the publication p, with its entry r for the table, rules out the identity.
const (
	// unlistedSQL: the column list lacks one of its columns. FULL allows no list.
	unlistedSQL = `r.prattrs IS NOT NULL AND (key <@ r.prattrs::int2[]) IS NOT TRUE`

	// filteredSQL: the row filter has another column.
	filteredSQL = `EXISTS (SELECT FROM pg_catalog.regexp_matches(r.prqual::text, ':varattno ([0-9]+)', 'g') var
      WHERE var[1]::int2 <> ALL (key))`

	// generatedSQL: it has a generated column that is not published. That counts from PostgreSQL 18 on, which has pubgencols.
	generatedSQL = `r.prattrs IS NULL
    AND EXISTS (SELECT FROM pg_catalog.pg_attribute g
      WHERE g.attrelid = c.oid AND NOT g.attisdropped AND (g.attnum = ANY (key)) IS NOT FALSE
        AND CASE WHEN g.attgenerated <> '' THEN g.attgenerated::text <> pg_catalog.to_jsonb(p) ->> 'pubgencols' END)
    AND (p.puballtables OR r.oid IS NOT NULL
      OR c.oid IN (SELECT relid FROM pg_catalog.pg_get_publication_tables(p.pubname::text)))`
)

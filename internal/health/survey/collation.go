package survey

import (
	"context"
	"slices"

	"healer/internal/health"
	"healer/topology"
)

// collationsSQL selects the default collation and those that indexes use, if their recorded version is not the
// actual one. As for PostgreSQL's own warning, one without a recorded version is never wrong.
//
// pg_index has the collations of key columns, and pg_depend those of expressions and predicates, but none that is
// built in. Only collations in use are asked for their version: that opens each, and there are hundreds. The
// tables include the ancestors of partitions, through which these may be replicated. It locks no table.
const collationsSQL = `WITH uses AS MATERIALIZED (
	SELECT u.coll, i.indexrelid AS idx FROM pg_index i, unnest(i.indcollation::oid[]) AS u(coll)
	WHERE u.coll IN (SELECT oid FROM pg_collation WHERE collversion IS NOT NULL AND collprovider <> 'd')
	UNION SELECT refobjid, objid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass AND classid = 'pg_class'::regclass AND objsubid = 0
), versions AS MATERIALIZED (
	SELECT c.oid, format('%s.%I', c.collnamespace::regnamespace, c.collname) AS name, c.collversion AS recorded, pg_collation_actual_version(c.oid) AS actual
	FROM pg_collation c WHERE c.collversion IS NOT NULL AND c.collprovider <> 'd' AND c.oid IN (SELECT coll FROM uses)
), indexes AS (
	SELECT v.oid, format('%s.%I', x.relnamespace::regnamespace, x.relname) AS name, i.indrelid
	FROM versions v JOIN uses u ON u.coll = v.oid JOIN pg_index i ON i.indexrelid = u.idx JOIN pg_class x ON x.oid = u.idx
	WHERE v.recorded IS DISTINCT FROM v.actual AND x.relkind = 'i' AND x.relpersistence <> 't'
)
SELECT coalesce(jsonb_agg(m ORDER BY m.name), '[]') FROM (
	SELECT '' AS name, datcollversion AS recorded, pg_database_collation_actual_version(oid) AS actual, NULL::jsonb AS indexes, NULL::jsonb AS tables
	FROM pg_database WHERE datname = current_database() AND datcollversion IS NOT NULL
	UNION ALL
	SELECT v.name, v.recorded, v.actual,
		(SELECT jsonb_agg(x.name ORDER BY x.name) FROM indexes x WHERE x.oid = v.oid),
		(SELECT jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', t.relname))
			FROM indexes x, LATERAL (SELECT x.indrelid UNION SELECT relid::oid FROM pg_partition_ancestors(x.indrelid)) AS a(oid)
			JOIN pg_class t ON t.oid = a.oid JOIN pg_namespace n ON n.oid = t.relnamespace WHERE x.oid = v.oid)
	FROM versions v
) m WHERE m.recorded IS DISTINCT FROM m.actual`

// Collations reads the version mismatches of a node: of its default collation, and of those that an index of
// a replicated table uses. It takes one statement if there is none.
func (s Survey) Collations(ctx context.Context, n topology.NodeState) (out []health.CollationMismatch, _ error) {
	if _, unread := n.Unread(); unread {
		return nil, nil // it may be too old for the statement
	}
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	var found []struct {
		health.CollationMismatch
		Tables []topology.TableName `json:"tables"`
	}
	if err := s.Servers[n.Name].JSON(ctx, &found, collationsSQL); err != nil || len(found) == 0 {
		return nil, err
	}
	received, err := s.Engine.Received(ctx, n.Name)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(received, topology.TableName.Compare)
	replicated := func(t topology.TableName) bool {
		_, is := slices.BinarySearchFunc(received, t, topology.TableName.Compare)
		return is
	}
	for _, c := range found {
		if c.Name == "" || slices.ContainsFunc(c.Tables, replicated) {
			out = append(out, c.CollationMismatch)
		}
	}
	return out, nil
}

package engine

import "context"

// changesSQL counts the writes to the catalogs that determine which tables a node publishes and receives. Other catalogs, such
// as pg_attribute, change too, but never on their own. With track_counts off it returns the WAL insert position instead, which
// moves with every change.
const changesSQL = `SELECT to_jsonb(CASE WHEN current_setting('track_counts')::boolean THEN (
	SELECT sum(pg_stat_get_tuples_inserted(c) + pg_stat_get_tuples_updated(c) + pg_stat_get_tuples_deleted(c))::bigint
	FROM (SELECT to_regclass(name)::oid FROM unnest(ARRAY['pg_class', 'pg_index', 'pg_publication', 'pg_publication_rel', 'pg_publication_namespace',
		'pg_subscription', 'pg_subscription_rel', 'pglogical.replication_set', 'pglogical.replication_set_table',
		'spock.replication_set_table']) name) AS t(c))
	ELSE pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint END)`

// CatalogChanges returns, for each readable node, a number that changes whenever a table's definition or its
// replication changes. It may lag by some seconds, because PostgreSQL updates its statistics late. It is much cheaper
// to read than the definitions.
func (e *Engine) CatalogChanges(ctx context.Context) map[string]int64 {
	return readNodes(ctx, e.log, e.names, func(ctx context.Context, name string) (count int64, err error) {
		err = e.servers[name].JSON(ctx, &count, changesSQL)
		return count, err
	})
}

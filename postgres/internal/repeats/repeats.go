// Package repeats has the SQL that finds the transactions which Spock receives a second time.
//
// After a crash, a subscription's origin falls back to the last checkpoint, and the provider sends again what it had
// not seen confirmed. With DDL among it, that cannot succeed: the statement fails, or so do the rows that preceded it.
package repeats

// beforeCrash is an expression for the position that the provider's id had at the last crash, if the origin of
// subscription s has yet to reach it. It is no proof, because it may be from an earlier life of the provider.
const beforeCrash = `(SELECT o.remote_lsn FROM pg_show_replication_origin_status() o
	WHERE o.local_id = s.sub_origin AND o.external_id IS NULL AND o.remote_lsn > coalesce((
		SELECT n.remote_lsn FROM pg_show_replication_origin_status() n WHERE n.external_id = s.sub_slot_name::text), '0/0'))`

// Failing is a condition: subscription s has such transactions to come, and no worker. At a row with an unknown
// column Spock does not disable the subscription, but starts the worker again and again.
const Failing = beforeCrash + ` IS NOT NULL AND NOT EXISTS (SELECT FROM pg_stat_activity a
	WHERE a.datname = current_database() AND a.backend_type LIKE 'spock apply %:' || s.sub_id)`

// Bound selects, for subscription $1, a position that no such transaction exceeds; 0/0 if there are none.
const Bound = `SELECT to_jsonb(coalesce(` + beforeCrash + `, '0/0')) FROM spock.subscription s WHERE s.sub_id::bigint = $1`

// Commits selects the end and the time of each transaction up to $3 in the provider's slot $1, with options $2.
// In protocol 4, COMMIT has a byte for the kind, one for flags, two positions and the time.
const Commits = `SELECT coalesce(jsonb_agg(jsonb_build_object('lsn', c.lsn,
		'at', '2000-01-01Z'::timestamptz
			+ ('x' || encode(substring(c.data FROM 19 FOR 8), 'hex'))::bit(64)::bigint * interval '1 microsecond')), '[]')
	FROM pg_logical_slot_peek_binary_changes($1, $3::pg_lsn, 500000, VARIADIC $2::text[]) c
	WHERE chr(get_byte(c.data, 0)) = 'C' AND c.lsn <= $3::pg_lsn`

// Advance moves the origin of subscription $1 past the last of the commits $2 that is among the node's newest half
// million. It leaves out those with which Spock has only logged an error. It fails if a worker runs.
const Advance = `WITH own AS MATERIALIZED (
		SELECT x.id, c.roident, c.timestamp AS at FROM (
			SELECT (x % 4294967296)::text::xid AS id
			FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS next) n,
				generate_series(greatest(n.next - 500000, 3), n.next - 1) x
			WHERE x % 4294967296 >= 3 OFFSET 0
		) x, pg_xact_commit_timestamp_origin(x.id) c
	), applied AS MATERIALIZED (
		SELECT s.sub_slot_name::text AS origin, max(sent.lsn) AS lsn
		FROM spock.subscription s, jsonb_to_recordset($2::text::jsonb) AS sent(lsn pg_lsn, at timestamptz)
		WHERE s.sub_id::bigint = $1 AND (s.sub_origin, sent.at) IN (
			SELECT roident, at FROM own WHERE id NOT IN (SELECT xmin FROM spock.exception_log)) IS TRUE
		GROUP BY 1
	)
	SELECT to_jsonb(count(pg_replication_origin_advance(origin, lsn)) > 0) FROM applied
	WHERE lsn > coalesce(pg_replication_origin_progress(origin, false), '0/0')`

package spock

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"healer/internal/codes"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/spock/wire"
)

// The methods of engine.Plugged.

// Plugin is spock_output.
func (Dialect) Plugin() string { return wire.Plugin }

// reading is what is needed of a node to decode its log.
type reading struct {
	Node    string `json:"node"`
	Version int    `json:"version"`
	// Self is the node's own id, Origins has the meaning of the ids in the log.
	Self    uint32 `json:"self"`
	Origins []id   `json:"origins"`
}

// id is an id in commits, with the name of its origin.
type id struct {
	ID   uint32 `json:"id"`
	Name string `json:"name"`
}

// idsSQL is an expression for the meaning of the ids in a node's commits. Spock's apply
// workers write the id of a node, all others the roident of the origin.
const idsSQL = `(SELECT coalesce(jsonb_agg(jsonb_build_object('id', i.id, 'name', i.name) ORDER BY i.id, i.name), '[]') FROM (
	SELECT s.sub_origin::bigint AS id, s.sub_slot_name::text AS name
	FROM spock.subscription s JOIN spock.local_node l ON l.node_id = s.sub_target
	UNION SELECT roident::bigint, roname FROM pg_replication_origin) i)`

// Reading reads the node's id and name, and the meaning of the ids in its log.
func (Dialect) Reading() string {
	return `SELECT jsonb_build_object('node', n.node_name, 'self', l.node_id::bigint,
		'version', spock.spock_version_num(), 'origins', ` + idsSQL + `)
	FROM spock.local_node l JOIN spock.node n ON n.node_id = l.node_id`
}

// read decodes the result of Reading. It refuses an id with two meanings, because the
// author of a transaction would be ambiguous.
func read(answer []byte) (reading, map[uint16]string, error) {
	var r reading
	if err := json.Unmarshal(answer, &r); err != nil {
		return r, nil, fmt.Errorf("cannot parse the result of Healer's query of the spock catalog tables (check that this Spock version is supported): %w", err)
	}
	names := map[uint16]string{}
	for _, o := range r.Origins {
		key := uint16(o.ID) //nolint:gosec // RepOriginId has 16 bits
		other, taken := names[key]
		if uint32(key) != o.ID || o.ID == r.Self || (taken && other != o.Name) {
			return r, nil, ambiguous(r, o, other)
		}
		names[key] = o.Name
	}
	return r, names, nil
}

func ambiguous(r reading, o id, other string) error {
	switch {
	case o.ID == r.Self:
		other = "the node itself"
	case other == "":
		other = "an ID of more than 16 bits"
	}
	return codes.New("origin_ambiguous").On(r.Node).
		Remedyf("see which node has node_id %d in spock.node, and recreate it under another name, because that ID is "+
			"a hash of the name; or, if no subscription uses the replication origin with roident %[1]d, "+
			"drop that origin", o.ID).
		Errorf("cannot tell which node wrote a transaction, because the number %d in its commit record is ambiguous: "+
			"Spock writes node IDs there, and PostgreSQL origin IDs; it stands for %s and for %s", o.ID, o.Name, other)
}

// Format returns the format of the log with those sets.
func (Dialect) Format(answer []byte, sets []string) (engine.Format, error) {
	r, names, err := read(answer)
	if err != nil {
		return nil, err
	}
	return wire.NewTranslator(wire.Source{
		Version: r.Version, Sets: sets,
		Origins: wire.Origins{Self: uint16(r.Self), Names: names}, //nolint:gosec // RepOriginId has 16 bits
	}), nil
}

// Counting parses protocol 4: a byte for the kind, one for flags, and in ORIGIN the LSN
// in 64 bits and the id in 16. The apply worker of Spock 5 has transactions of its own
// with the same LSN, but without changes that are sent.
func (Dialect) Counting() string {
	return `WITH ids AS (
		SELECT roident::bigint AS id FROM pg_replication_origin WHERE roname = $3
		UNION SELECT sub_origin::bigint FROM spock.subscription WHERE sub_slot_name::text = $3
	), messages AS MATERIALIZED (
		SELECT c.n, chr(get_byte(c.data, 0)) AS kind, c.data
		FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL, VARIADIC $2::text[]) WITH ORDINALITY AS c(lsn, xid, data, n)
	), numbered AS (
		SELECT kind, data, count(*) FILTER (WHERE kind = 'B') OVER (ORDER BY n) AS tx FROM messages
	)
	SELECT count(*) FROM (
		SELECT tx FROM numbered GROUP BY tx
		HAVING bool_or(kind IN ('I', 'U', 'D', 'T')) AND bool_or(kind = 'O'
			AND (get_byte(data, 10) * 256 + get_byte(data, 11))::bigint IN (SELECT id FROM ids)
			AND '0/0'::pg_lsn + ('x' || encode(substring(data FROM 3 FOR 8), 'hex'))::bit(64)::bigint > $4::pg_lsn)
	) t`
}

// CountOptions select protocol 4.
func (Dialect) CountOptions(answer []byte, sets []string) ([]string, error) {
	r, _, err := read(answer)
	return wire.OldOptions(r.Version, sets), err
}

// Begins uses protocol 4 too. The plugin sends the BEGIN of each transaction, even
// without any set.
func (Dialect) Begins(answer []byte) (postgres.Begins, error) {
	r, _, err := read(answer)
	return postgres.Begins{Plugin: wire.Plugin, Options: wire.OldOptions(r.Version, nil), Flags: 1}, err
}

// Adopts is the slot that one development branch of Spock keeps for each database
// (RECOVERY_SLOT_NAME_FORMAT in include/spock_recovery.h of its branch RECOVERY-SLOT).
// Its slots for each peer have the same names as Healer's.
func (Dialect) Adopts(database string) string { return "spk_recovery_" + database }

// Progress is the greatest of several positions; see the package's comment. The position
// of the id in commits was read from the log after a crash, and is on disk. That in the
// table was committed after the data, which flushing the origin covers.
func (Dialect) Progress() string {
	return `SELECT to_jsonb(greatest(pg_replication_origin_progress($1, $2), '0/0', (
		SELECT ` + progressed(`'0/0'::pg_lsn`) + ` FROM spock.subscription s WHERE s.sub_slot_name::text = $1 LIMIT 1)))`
}

// Settle moves the origin, and fails if a session uses it. It does so even if the
// position is the same, because only that is logged and survives a crash. The commits of
// the apply worker are logged under the provider's id.
func (Dialect) Settle() string {
	return `SELECT to_jsonb(coalesce(bool_or(m.moved), false)) FROM (
		SELECT pg_replication_origin_advance(p.name, p.at) IS NOT NULL AS moved FROM (
			SELECT s.sub_slot_name::text AS name, o.at AS named, ` + progressed(`o.at`) + ` AS at
			FROM spock.subscription s, LATERAL (SELECT coalesce(pg_replication_origin_progress(s.sub_slot_name::text, false), '0/0') AS at) o
			WHERE s.sub_id::bigint = $1 AND NOT s.sub_enabled OFFSET 0) p
		WHERE p.at > '0/0' AND p.at >= p.named) m`
}

// Halt ends the worker at once, which is only possible outside of a transaction
// (spock_alter_subscription_disable in src/spock_functions.c).
func (Dialect) Halt(name string) string {
	return "SELECT spock.sub_disable(" + postgres.Literal(name) + ", true)"
}

// stop is the transaction because of which Spock has disabled subscription s last.
const stop = `LATERAL (
	SELECT e.remote_commit_ts AS at, ` + stoppedAt + ` AS lsn FROM spock.exception_log e
	WHERE ` + stopped + ` ORDER BY e.retry_errored_at DESC LIMIT 1) d`

// SkipRepeated finds in spock.exception_log a row of the transaction that was there already, as that
// very transaction had left it: with its commit timestamp and origin. Spock rolls back what it tries
// before it disables the subscription, so the transaction was committed earlier. If no row is logged, or
// others have changed them all since, the node's commit timestamps may show it.
func (Dialect) SkipRepeated(name string) string {
	return `SELECT spock.sub_alter_skiplsn(s.sub_name, d.lsn) FROM spock.subscription s CROSS JOIN ` + stop + `
	WHERE s.sub_name = ` + postgres.Literal(name) + ` AND NOT s.sub_enabled AND (EXISTS (
		SELECT FROM spock.exception_log e WHERE (e.remote_origin, e.remote_commit_ts) = (s.sub_origin, d.at)
		AND (e.local_origin, e.local_commit_ts) = (s.sub_origin, d.at)
	) OR ` + committed + `)`
}

// committed is a condition: the node had committed the transaction d of subscription s before its last
// crash. Then it knows the position of the provider's last commit, which is later than where Spock stopped.
// That may be from an earlier life of the provider, so the commit itself is searched for, among the newest
// half million. To disable the subscription Spock commits with the same time and origin.
const committed = `EXISTS (
		SELECT FROM pg_show_replication_origin_status() o
		WHERE o.local_id = s.sub_origin AND o.external_id IS NULL AND o.remote_lsn > d.lsn
	) AND EXISTS (
		SELECT FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS next) n,
			generate_series(greatest(n.next - 500000, 3), n.next - 1) x,
			LATERAL pg_xact_commit_timestamp_origin((x % 4294967296)::text::xid) c
		WHERE x % 4294967296 >= 3 AND (c.roident, c.timestamp) = (s.sub_origin, d.at) AND NOT EXISTS (
			SELECT FROM spock.exception_log e WHERE e.remote_commit_ts = d.at AND e.xmin = (x % 4294967296)::text::xid))`

// Missed reads the rows from what Spock logs of each change of the transaction. A tuple is a list of
// columns with their values; the old one is there if the key was changed.
func (Dialect) Missed(name string) string {
	return `SELECT coalesce(jsonb_agg(DISTINCT jsonb_build_object('schema', e.table_schema, 'name', e.table_name, 'columns', k.columns, 'key', k.key,
		'at', (extract(epoch FROM d.at) * 1000000)::bigint,
		'values', (SELECT jsonb_object_agg(n ->> 'attname', n ->> 'value') FROM jsonb_array_elements(e.remote_new_tup) n))), '[]')
	FROM spock.subscription s CROSS JOIN ` + stop + `
	JOIN spock.exception_log e ON (e.remote_origin, e.remote_commit_ts) = (s.sub_origin, d.at)
	JOIN pg_index i ON i.indrelid = to_regclass(format('%I.%I', e.table_schema, e.table_name)) AND i.indisprimary
	CROSS JOIN LATERAL (
		SELECT jsonb_agg(a.attname ORDER BY p.at) AS columns, jsonb_agg(v ->> 'value' ORDER BY p.at) AS key, count(v ->> 'value') AS known
		FROM unnest(i.indkey::int2[]) WITH ORDINALITY p(attnum, at)
		JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = p.attnum
		JOIN jsonb_array_elements(coalesce(e.remote_old_tup, e.remote_new_tup)) v ON v ->> 'attname' = a.attname::text) k
	WHERE s.sub_name = ` + postgres.Literal(name) + ` AND e.operation = 'UPDATE' AND e.error_message LIKE '%did not find row%' AND k.known = i.indnkeyatts`
}

// Resolve writes rows of spock.exception_status, which Spock itself leaves empty. Output
// plugins read that table, so it does not accept ON CONFLICT.
func (Dialect) Resolve(name string) string { return resolve(name, "") }

// ResolveDiscards is Resolve for the transactions with these commit timestamps, in microseconds since 1970.
func (Dialect) ResolveDiscards(name string, commits []int64) string {
	list := make([]string, len(commits))
	for i, at := range commits {
		list[i] = strconv.FormatInt(at, 10)
	}
	return resolve(name, ` AND (extract(epoch FROM remote_commit_ts) * 1000000)::bigint = ANY ('{`+strings.Join(list, ",")+`}'::bigint[])`)
}

// resolve writes the rows that meet a further condition.
func resolve(name, only string) string {
	of := `FROM spock.subscription s WHERE s.sub_name = ` + postgres.Literal(name) + ` AND s.sub_origin = `
	return `UPDATE spock.exception_status x SET status = 'RESOLVED', resolved_at = now() ` + of + `x.remote_origin AND x.resolved_at IS NULL` + only + `; ` +
		`INSERT INTO spock.exception_status (remote_origin, remote_commit_ts, retry_errored_at, remote_xid, status, resolved_at) ` +
		`SELECT e.remote_origin, e.remote_commit_ts, e.retry_errored_at, max(e.remote_xid), 'RESOLVED', now() FROM spock.exception_log e ` +
		`WHERE EXISTS (SELECT ` + of + `e.remote_origin) AND NOT EXISTS (SELECT FROM spock.exception_status x ` +
		`WHERE (x.remote_origin, x.remote_commit_ts, x.retry_errored_at) = (e.remote_origin, e.remote_commit_ts, e.retry_errored_at))` + only + ` GROUP BY 1, 2, 3`
}

// Discarded reads spock.exception_log, without entries that an operator has marked as
// resolved, and without transactions because of which the subscription was disabled:
// those will be applied again.
func (Dialect) Discarded() string {
	return `SELECT to_jsonb(coalesce((extract(epoch FROM max(e.remote_commit_ts)) * 1000000)::bigint, 0))` + discarded
}

// Discards implements engine.Discarding with the same entries.
func (Dialect) Discards() string {
	return `SELECT coalesce(jsonb_agg(DISTINCT (extract(epoch FROM e.remote_commit_ts) * 1000000)::bigint), '[]')` + discarded + `
	AND e.remote_commit_ts >= 'epoch'::timestamptz + $2::bigint * interval '1 microsecond'`
}

const discarded = `
	FROM spock.exception_log e JOIN spock.subscription s ON s.sub_origin = e.remote_origin
	WHERE s.sub_id::bigint = $1 AND NOT EXISTS (
		SELECT FROM spock.exception_log d WHERE d.operation = 'SUB_DISABLE' AND d.retry_errored_at >= e.retry_errored_at
		AND (d.remote_origin, d.remote_commit_ts, d.remote_xid) = (e.remote_origin, e.remote_commit_ts, e.remote_xid)
	) AND NOT EXISTS (
		SELECT FROM spock.exception_status x
		WHERE x.remote_origin = e.remote_origin AND x.remote_commit_ts = e.remote_commit_ts
		AND x.retry_errored_at = e.retry_errored_at AND x.resolved_at IS NOT NULL)`

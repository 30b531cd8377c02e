package spock

import (
	"fmt"

	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/internal/repeats"
	"healer/postgres/spock/wire"
	"healer/topology"
)

// Name is the engine's name in the cluster's file.
const Name = "spock"

// Dialect is the engine.Dialect of Spock.
type Dialect struct{}

// New returns an engine for meshes that use only Spock.
func New(o engine.Options) *engine.Engine {
	o.Dialects = []engine.Dialect{Dialect{}}
	return engine.New(o)
}

var (
	_ engine.Linked     = Dialect{}
	_ engine.Dated      = Dialect{}
	_ engine.Resolved   = Dialect{}
	_ engine.Repeating  = Dialect{}
	_ engine.Missing    = Dialect{}
	_ engine.Forgetting = Dialect{}
	_ engine.Discarding = Dialect{}
	_ engine.Remade     = Dialect{}
)

// Name implements engine.Dialect, and so do all methods.
func (Dialect) Name() string { return Name }

// Extension is spock.
func (Dialect) Extension() string { return "spock" }

// Oldest is the first PostgreSQL release for which Spock 5 and 6 have patches (patches/
// in its source).
func (Dialect) Oldest() (version int, why string) { return 150000, "Spock needs" }

// progressed is an expression for what the node has applied for subscription s; see the
// package's comment. named is the origin's own progress. Both other positions survive the
// subscription, and a provider that was created again has the same id but starts with new
// positions. So the id's progress is used only if its commit is later than the origin's
// last, as after a crash, and the table's only if it was written since the subscription
// was created. At worst the result is too low, and rows are replayed that exist already.
//
// to_jsonb accesses a column by name at run time: remote_lsn exists only in Spock 5,
// sub_created_at from 5.0.6 on.
func progressed(named string) string {
	return `greatest(` + named + `,
		(SELECT o.remote_lsn FROM pg_show_replication_origin_status() o WHERE o.local_id = s.sub_origin AND o.external_id IS NULL
			AND o.local_lsn > coalesce((SELECT n.local_lsn FROM pg_show_replication_origin_status() n
				WHERE n.external_id = s.sub_slot_name::text), '0/0')),
		CASE WHEN (SELECT c.relkind = 'r' FROM pg_class c WHERE c.oid = to_regclass('spock.progress')) THEN
			(SELECT max((to_jsonb(p) ->> 'remote_lsn')::pg_lsn) FROM spock.progress p
			WHERE p.node_id = s.sub_target AND p.remote_node_id = s.sub_origin
			AND p.last_updated_ts >= coalesce((to_jsonb(s) ->> 'sub_created_at')::timestamptz, '-infinity')) END,
		'0/0')`
}

// Self is the node's id: a subscriber reads it when the subscription is created, and
// stores it (spock_create_subscription in src/spock_functions.c).
func (Dialect) Self() string {
	return `(SELECT coalesce(max(node_id::bigint), 0) FROM spock.local_node)`
}

// Output is Spock's own.
func (Dialect) Output() string { return wire.Plugin }

// Subscriptions reads spock.subscription. The origin has the slot's name, and a process
// shows its subscription in its name (spock_worker_register in src/spock_worker.c): spock
// apply <database>:<subscription>, or spock sync <table> <database>:<subscription>.
func (Dialect) Subscriptions(g engine.Grants) string {
	progress, replayed, repeating := `'0/0'::pg_lsn`, `'0/0'::pg_lsn`, `false`
	if g.Progress {
		repeating = repeats.Failing
		replayed = `coalesce((SELECT o.local_lsn FROM pg_show_replication_origin_status() o WHERE o.local_id = s.sub_origin AND o.external_id IS NULL), '0/0')`
		progress = progressed(`(SELECT o.remote_lsn FROM pg_show_replication_origin_status() o WHERE o.external_id = s.sub_slot_name::text)`)
	}
	return `coalesce((
	SELECT jsonb_agg(jsonb_build_object(
		'name', s.sub_name, 'id', s.sub_id::bigint, 'enabled', s.sub_enabled, 'origin', s.sub_slot_name,
		'writer', s.sub_origin::bigint, 'slot', s.sub_slot_name,
		'publications', to_jsonb(coalesce(s.sub_replication_sets, '{}')),
		'forwards', coalesce(array_to_string(s.sub_forward_origins, ','), ''),
		'owned', has_schema_privilege('spock', 'USAGE')
			AND has_function_privilege('spock.sub_disable(name, boolean)', 'EXECUTE')
			AND has_function_privilege('spock.sub_enable(name, boolean)', 'EXECUTE'),
		'conninfo', i.if_dsn, 'peer', s.sub_origin::bigint, 'progress', ` + progress + `,
		'replayed', ` + replayed + `,
		'halted', CASE WHEN s.sub_enabled THEN ` + repeating + ` ELSE ` + halted(progress) + ` END,
		'unready', (SELECT count(*) FROM spock.local_sync_status y
			WHERE y.sync_subid = s.sub_id AND y.sync_status NOT IN ('r', 'y')),
		'workers', coalesce((
			SELECT jsonb_agg(jsonb_build_object(
				'leader', a.backend_type LIKE 'spock apply %', 'sync', a.backend_type LIKE 'spock sync %',
				'pid', a.pid, 'wait', ` + engine.WaitOfExtension + `))
			FROM pg_stat_activity a
			WHERE (a.backend_type LIKE 'spock apply %' OR a.backend_type LIKE 'spock sync %')
			AND a.datname = current_database() AND a.backend_type LIKE '%:' || s.sub_id), '[]')
	) ORDER BY s.sub_name)
	FROM spock.subscription s JOIN spock.local_node l ON l.node_id = s.sub_target
	JOIN spock.node_interface i ON i.if_id = s.sub_origin_if
), '[]')`
}

// halted is a condition: Spock has disabled subscription s because of an error
// (spock_disable_subscription in src/spock_exception_handler.c, with
// spock.exception_behaviour sub_disable), and the transaction has still to be applied.
// A transaction that is repeated after a crash counts as applied already, so it also holds
// if nobody has altered the subscription since.
func halted(progress string) string {
	return `coalesce((SELECT e.xmin = s.xmin OR ` + stoppedAt + ` >= ` + progress + `
		FROM spock.exception_log e WHERE ` + stopped + `
		AND e.retry_errored_at >= coalesce((to_jsonb(s) ->> 'sub_created_at')::timestamptz, '-infinity')
		ORDER BY e.retry_errored_at DESC LIMIT 1), false)`
}

// stopped is a condition: the row e of spock.exception_log says that Spock has disabled subscription s.
// 6.0.0-beta.1 fails to read its copy of a transaction that is the first since the worker connected. Then
// it logs no origin, and none of the changes before the next try.
const stopped = `e.operation = 'SUB_DISABLE' AND (e.remote_origin = s.sub_origin
	OR e.remote_origin = 0 AND starts_with(e.error_message, 'disabling subscription ' || s.sub_name || ' due to '))`

// stoppedAt is an expression for the position of the transaction because of which Spock has disabled
// a subscription, from the row e of spock.exception_log that says so.
const stoppedAt = `substring(e.error_message FROM 'skip_lsn = ([0-9A-F]+/[0-9A-F]+)')::pg_lsn`

// Find reads a subscription by its id.
func (Dialect) Find() string {
	return `SELECT sub_name::text, sub_enabled FROM spock.subscription WHERE sub_id::bigint = $1::bigint`
}

// own are the schemas whose tables are not replicated.
const own = `'spock'`

// Tables are the tables in the node's own replication sets with the names that the
// subscription has: a subscriber has no list of what it receives, and the sets are the
// same on all nodes of a mesh. A partitioned table is in a set with its partitions, and
// only those have rows in the log.
func (Dialect) Tables(id string) string {
	return `SELECT n.nspname AS schema, c.relname AS name,
			coalesce((SELECT y.sync_status IN ('r', 'y') FROM spock.local_sync_status y
				WHERE y.sync_subid::bigint = ` + id + ` AND y.sync_nspname = n.nspname AND y.sync_relname = c.relname), true) AS ready
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname NOT IN (` + own + `) AND c.relkind = 'r' AND c.oid IN (
			SELECT t.set_reloid FROM spock.replication_set_table t
			JOIN spock.replication_set r ON r.set_id = t.set_id JOIN spock.local_node l ON l.node_id = r.set_nodeid
			WHERE r.set_name = ANY (SELECT unnest(sub_replication_sets) FROM spock.subscription WHERE sub_id::bigint = ` + id + `))`
}

// Sends is what replication sets send, with an entry for each table, because Spock
// combines the sets itself (get_table_replication_info in src/spock_repset.c). A row must
// match the filters of all sets. Sent are the columns that any set lists, or all if none
// lists any. The age is that of the table's row in the set: the output plugin reads it as
// it was at the time of the transaction. With spock.include_ddl_repset each DDL of a
// table removes that row and creates it again (add_ddl_to_repset in
// src/spock_executor.c), on every node alike: then the row does not show when the table
// was added.
func (Dialect) Sends() string {
	return `SELECT coalesce(jsonb_agg(jsonb_build_object(
		'schema', n.nspname, 'name', c.relname, 'publication', '',
		'filter', coalesce(s.filter, ''), 'columns', to_jsonb(s.columns),
		'identity', ` + engine.IdentitySQL + `,
		'typed', ` + schema.ColumnsJSON + ` AND a.attgenerated = '' AND (s.columns IS NULL OR a.attname = ANY (s.columns))),
		'age', s.age, 'insert', s.ins, 'update', s.upd, 'delete', s.del, 'truncate', s.tru
	) ORDER BY n.nspname, c.relname), '[]')
	FROM (
		SELECT t.set_reloid, bool_or(r.replicate_insert) AS ins, bool_or(r.replicate_update) AS upd,
			bool_or(r.replicate_delete) AS del, bool_or(r.replicate_truncate) AS tru,
			max(CASE WHEN age(t.xmin) < 0 OR (` + madeByDDL + `) THEN 2147483647 ELSE age(t.xmin) END) AS age,
			string_agg(DISTINCT '(' || pg_get_expr(t.set_row_filter, t.set_reloid) || ')', ' AND ') AS filter,
			(SELECT array_agg(DISTINCT col ORDER BY col) FROM spock.replication_set_table o
				JOIN spock.replication_set os ON os.set_id = o.set_id AND os.set_name = ANY ($1::text[])
				JOIN spock.local_node ol ON ol.node_id = os.set_nodeid, unnest(o.set_att_list) col
				WHERE o.set_reloid = t.set_reloid) AS columns
		FROM spock.replication_set_table t
		JOIN spock.replication_set r ON r.set_id = t.set_id JOIN spock.local_node l ON l.node_id = r.set_nodeid
		WHERE r.set_name = ANY ($1::text[]) GROUP BY t.set_reloid
	) s
	JOIN pg_class c ON c.oid = s.set_reloid JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE n.nspname NOT IN (` + own + `) AND c.relkind = 'r'`
}

// madeByDDL is a condition: the row t of spock.replication_set_table was created in the
// same transaction as a replicated statement or, in case the queue was emptied, as the table's definition.
const madeByDDL = `current_setting('spock.include_ddl_repset', true) = 'on' AND (
	t.xmin IN (SELECT q.xmin FROM spock.queue q WHERE q.message_type = '` + queuedDDL + `')
	OR EXISTS (SELECT FROM pg_class d WHERE d.oid = t.set_reloid AND d.xmin = t.xmin)
	OR EXISTS (SELECT FROM pg_attribute d WHERE d.attrelid = t.set_reloid AND d.xmin = t.xmin)
	OR EXISTS (SELECT FROM pg_constraint d WHERE d.conrelid = t.set_reloid AND d.xmin = t.xmin)
	OR EXISTS (SELECT FROM pg_index d WHERE d.indrelid = t.set_reloid AND d.xmin = t.xmin))`

// Decodable is false: pgoutput supports neither replication sets nor Spock's origins.
func (Dialect) Decodable() bool { return false }

// Conflicts are resolved by the last update: Spock has no other way
// (SpockConflictResolvers in src/spock.c).
func (Dialect) Conflicts() string { return `'last_update_wins'` }

// Author parses the name of an origin: the slot's name, followed by eight hexadecimal
// digits if it belongs to the copy of a table (src/spock_sync.c).
func (Dialect) Author(origin string, subs []engine.Subscription) (uint32, bool) {
	return engine.AuthorBySlot(origin, subs)
}

// Primed is true: the origin starts at the slot's position (src/spock_sync.c).
func (Dialect) Primed() bool { return true }

// Prepared is empty: Spock's output plugin does not support two-phase commit.
func (Dialect) Prepared() string { return "" }

// Rests recognises the wait event of the apply worker's main loop (apply_work in
// src/spock_apply.c, and WaitLatchOrSocket in src/compat).
func (Dialect) Rests(event string) engine.Rest {
	return engine.RestOfExtension(event)
}

// EndConnecting ends workers that wait for the provider.
func (Dialect) EndConnecting() string {
	return `SELECT to_jsonb(count(pg_terminate_backend(a.pid)))
	FROM pg_stat_activity a JOIN spock.subscription s ON a.backend_type LIKE 'spock apply %:' || s.sub_id
	WHERE s.sub_id::bigint = $1 AND NOT s.sub_enabled AND a.datname = current_database() AND a.state IS NULL`
}

// Disable takes effect with the transaction's commit, together with the mark, when the
// worker gets a signal (signal_worker_xact_callback in src/spock_worker.c). Halt follows.
func (Dialect) Disable(name string) string {
	return "SELECT spock.sub_disable(" + postgres.Literal(name) + ", false)"
}

// Enable is the reverse.
func (Dialect) Enable(name string) string {
	return "SELECT spock.sub_enable(" + postgres.Literal(name) + ", false)"
}

// Redirect gives the provider another interface, and has the subscription use it.
func (Dialect) Redirect(name, dsn string) string {
	return "SELECT spock.node_add_interface(node_name, 'if' || txid_current(), " + postgres.Literal(dsn) + "), " +
		"spock.sub_alter_interface(sub_name, 'if' || txid_current()) " +
		"FROM spock.subscription JOIN spock.node ON node_id = sub_origin WHERE sub_name = " + postgres.Literal(name)
}

// Drop removes the subscription, its origin, and with the last subscription to a provider
// the provider's node. It tries to drop the slot there, and ignores an error
// (spock_drop_subscription in src/spock_functions.c).
func (Dialect) Drop(name string) string {
	return "SELECT spock.sub_drop(" + postgres.Literal(name) + ", true)"
}

// Forget removes the progress of the provider's id; see the package's comment. Crash recovery only moves it
// forward, so that of an earlier log would hide the real one. PostgreSQL drops progress only with an origin, and
// logs that only if there is some: so the id is an origin for the length of this statement, and is advanced first.
func (Dialect) Forget(name string) string {
	return `DO $healer$ BEGIN
	INSERT INTO pg_catalog.pg_replication_origin SELECT s.sub_origin, 'healer:forget' FROM spock.subscription s
		WHERE s.sub_name = ` + postgres.Literal(name) + ` AND s.sub_origin::bigint BETWEEN 1 AND 65534
		AND NOT EXISTS (SELECT FROM pg_replication_origin o WHERE o.roident = s.sub_origin)
		AND NOT EXISTS (SELECT FROM spock.subscription o WHERE o.sub_origin = s.sub_origin AND o.sub_id <> s.sub_id);
	IF FOUND THEN
		PERFORM pg_replication_origin_advance('healer:forget', '0/0');
		PERFORM pg_replication_origin_drop('healer:forget');
	END IF;
	END $healer$`
}

// Remake is needed because Spock orders what it applies by the times that it remembers of the provider. A
// subscription that is created disabled waits for no copy, and has an origin (spock_create_subscription in
// src/spock_functions.c). The block reads the connection string itself, so that no log has it. Releases
// before 5.0.2 know no sub_skip_schema, and those before 5.0.7 have it as text.
func (Dialect) Remake(name string) string {
	return `DO $healer$ DECLARE s record; skip text[]; BEGIN
	SELECT b.*, i.if_dsn, to_jsonb(b) -> 'sub_skip_schema' AS skipped INTO STRICT s
		FROM spock.subscription b JOIN spock.node_interface i ON i.if_id = b.sub_origin_if WHERE b.sub_name = ` + postgres.Literal(name) + `;
	skip := CASE jsonb_typeof(s.skipped) WHEN 'array' THEN ARRAY(SELECT jsonb_array_elements_text(s.skipped)) ELSE coalesce(s.skipped #>> '{}', '{}')::text[] END;
	PERFORM spock.sub_drop(s.sub_name, false);
	EXECUTE 'SELECT spock.sub_create($1, $2, $3, false, false, $4, $5, $6, false' || CASE WHEN skip <> '{}' THEN ', $7)' ELSE ')' END
		USING s.sub_name, s.if_dsn, coalesce(s.sub_replication_sets, '{}'), coalesce(s.sub_forward_origins, '{}'), s.sub_apply_delay, s.sub_force_text_transfer, skip;
	END $healer$`
}

// Create is not supported: Spock chooses the slot's name itself (gen_slot_name in
// src/spock_functions.c).
func (Dialect) Create(l engine.Link) (string, error) {
	return "", engine.Unsupported(Name, fmt.Sprintf("create subscription %q with a slot name that Healer chooses", l.Name),
		"add the node as described by Spock: samples/Z0DAN/zodan.sql")
}

// Findings are forwarded origins, which make changes loop, a slot in a slot group, and a
// missing privilege.
func (Dialect) Findings(s engine.Subscription, known bool) []topology.Finding {
	var out []topology.Finding
	if !s.Owned {
		out = append(out, codes.New("subscription_owner").Unready(true).
			Remedy("GRANT USAGE ON SCHEMA spock TO Healer's role; "+
				"GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA spock TO it").
			Findingf("Healer's role may not call spock.sub_disable and sub_enable, "+
				"so it cannot disable subscription %q when a node fails", s.Name))
	}
	if known && s.Forwards != "" {
		out = append(out, codes.New("subscription_origin").Unready(true).
			Remedyf("drop the subscription with spock.sub_drop and create it again with forward_origins := '{}'; or, "+
				"with Spock 6: SELECT spock.sub_alter_options(%s, '{\"forward_origins\": []}')",
				postgres.Literal(s.Name)).
			Findingf("subscription %q has forward_origins {%s}: it also receives changes that its provider applied "+
				"from other nodes, so changes loop", s.Name, s.Forwards))
	}
	if known && grouped(s.Slot) {
		out = append(out, codes.New("slot_group").Unready(true).
			Findingf("slot %s of subscription %q is in a slot group, whose members share the transactions, "+
				"so Healer cannot tell which ones were applied", s.Slot, s.Name))
	}
	return out
}

// grouped reports whether the output plugin treats the slot as one of a group
// (spock_output_join_slot_group in src/spock_output_plugin.c): its name ends in _ and a
// digit.
func grouped(slot string) bool {
	n := len(slot)
	return n >= 2 && slot[n-2] == '_' && slot[n-1] >= '0' && slot[n-1] <= '9'
}

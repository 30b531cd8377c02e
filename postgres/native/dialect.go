package native

import (
	"slices"
	"strconv"
	"strings"

	"healer/internal/codes"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Name is the engine's name in the configuration file.
const Name = "native"

// Dialect is the engine.Dialect of PostgreSQL's own logical replication.
type Dialect struct{}

// New returns an engine for meshes that use only PostgreSQL's own logical replication.
func New(o engine.Options) *engine.Engine {
	o.Dialects = []engine.Dialect{Dialect{}}
	return engine.New(o)
}

var (
	_ engine.Linked     = Dialect{}
	_ engine.Continuing = Dialect{}
)

// Name returns the engine's name. This and the following methods are specified by engine.Dialect, Linked and Continuing.
func (Dialect) Name() string { return Name }

// Extension returns "", because built-in replication needs no extension.
func (Dialect) Extension() string { return "" }

// Oldest returns PostgreSQL 16, the first version whose subscriptions support origin = none.
func (Dialect) Oldest() (version int, why string) {
	return 160000, "subscriptions with origin = none need"
}

// Self returns the SQL constant 0, because built-in replication has no node ids.
func (Dialect) Self() string { return `0` }

// Output returns the name of the output plugin.
func (Dialect) Output() string { return "pgoutput" }

// open is an SQL condition on a row a of pg_stat_activity: the apply worker is in a transaction whose end it has not received.
// The worker's state is 'active' from BEGIN to COMMIT, and during each chunk of a streamed transaction (apply_handle_begin and
// apply_handle_stream_start in worker.c). With track_activities off, only backend_xid shows the open transaction.
const open = `coalesce(a.state = 'active' OR a.backend_xid IS NOT NULL, false)`

// skipped is an SQL condition on a row s of pg_subscription: the apply worker has carried out an ALTER SUBSCRIPTION ... SKIP. The
// worker then updates the row under its own replication origin (clear_subscription_skip_lsn in worker.c). It also updates the row
// to disable the subscription after an error and to enable two_phase, so the condition excludes those two cases.
const skipped = `s.subenabled AND s.subtwophasestate = 'd' AND coalesce((pg_xact_commit_timestamp_origin(s.xmin)).roident
			= (SELECT r.roident FROM pg_replication_origin r WHERE r.roname = 'pg_' || s.oid), false)`

// storeIsApplied is an SQL condition on a row s of pg_subscription: it is fenced, and the node's agent is applying the commits that it
// has confirmed, or has not had three seconds to begin. That counts as a worker, because the subscription's progress is not final.
const storeIsApplied = `NOT s.subenabled AND EXISTS (SELECT FROM pg_replication_origin store, pg_replication_origin fence
				WHERE starts_with(store.roname, concat('healer:store:', current_database(), ':', s.oid, ':'))
					AND starts_with(fence.roname, concat('healer:fence:', current_database(), ':', s.oid, ':'))
					AND (EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE application_name = '` + term.ApplyingSession + `' || s.oid AND pg_has_role(usesysid, s.subowner, 'USAGE'))
						OR CASE WHEN current_setting('track_commit_timestamp')::boolean THEN abs(extract(epoch FROM clock_timestamp() - pg_xact_commit_timestamp(fence.xmin))) < 3 END))`

// Subscriptions reads pg_subscription and pg_stat_subscription.
func (Dialect) Subscriptions(g engine.Grants) string {
	progress, join, conninfo, skips := `'0/0'`, ``, `''`, `false`
	if g.Altered {
		skips = skipped
	}
	if g.Progress {
		progress = `coalesce(o.remote_lsn, '0/0')`
		join = `LEFT JOIN pg_show_replication_origin_status() o ON o.external_id = 'pg_' || s.oid`
	}
	if g.ConnInfo {
		conninfo = `s.subconninfo`
	}
	return `coalesce((
	SELECT jsonb_agg(jsonb_build_object(
		'name', s.subname, 'id', s.oid::bigint, 'enabled', s.subenabled, 'origin', 'pg_' || s.oid,
		'slot', coalesce(s.subslotname, ''), 'publications', to_jsonb(s.subpublications),
		'forwards', s.suborigin, 'synchronous_commit', s.subsynccommit, 'owned', pg_has_role(s.subowner, 'USAGE'),
		'conninfo', ` + conninfo + `, 'progress', ` + progress + `,
		'received', (SELECT coalesce(max(w.received_lsn), '0/0') FROM pg_stat_subscription w
			WHERE w.subid = s.oid AND w.pid IS NOT NULL AND w.relid IS NULL AND w.leader_pid IS NULL),
		'streams', s.substream <> 'f',
		'disable_on_error', s.subdisableonerr, 'skips', s.subskiplsn <> '0/0' OR ` + skips + `,
		'failures', coalesce((SELECT t.apply_error_count FROM pg_stat_get_subscription_stats(s.oid) t), 0),
		'copied', coalesce((SELECT CASE WHEN count(*) = count(r.srsublsn) THEN min(r.srsublsn) END
			FROM pg_subscription_rel r WHERE r.srsubid = s.oid AND ` + isTable + `), '0/0'),
		'unready', (SELECT count(*) FROM pg_subscription_rel r WHERE r.srsubid = s.oid AND r.srsubstate NOT IN ('r', 's') AND ` + isTable + `),
		'workers', coalesce((
			SELECT jsonb_agg(jsonb_build_object(
				'leader', w.relid IS NULL AND w.leader_pid IS NULL, 'sync', w.relid IS NOT NULL, 'pid', w.pid, 'heard', w.last_msg_receipt_time,
				'wait', coalesce(a.wait_event, ''), 'open', ` + open + `,
				'quiet', coalesce(extract(epoch FROM clock_timestamp() - w.last_msg_receipt_time), 0)))
			FROM pg_stat_subscription w
			LEFT JOIN pg_stat_activity a ON a.pid = w.pid AND a.backend_type LIKE 'logical replication%'
			WHERE w.subid = s.oid AND w.pid IS NOT NULL), CASE WHEN ` + storeIsApplied + ` THEN '[{"sync": true}]' ELSE '[]' END::jsonb)
	) ORDER BY s.subname)
	FROM pg_subscription s ` + join + `
	WHERE s.subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
), '[]')`
}

// isTable is an SQL condition on a row r of pg_subscription_rel: it is not a sequence, which it can be from PostgreSQL 19 on. NOT
// IN makes the server read pg_sequence only once, whatever the planner's statistics say.
const isTable = `r.srrelid NOT IN (SELECT seqrelid FROM pg_sequence)`

// Find returns a query that looks up a subscription by its OID.
func (Dialect) Find() string {
	return `SELECT subname::text, subenabled FROM pg_subscription WHERE oid::bigint = $1::bigint`
}

// Tables returns a query for the subscription's tables in pg_subscription_rel.
func (Dialect) Tables(id string) string {
	return `SELECT n.nspname AS schema, c.relname AS name, r.srsubstate IN ('r', 's') AS ready
		FROM pg_subscription_rel r JOIN pg_class c ON c.oid = r.srrelid JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relkind <> 'S' AND r.srsubid::bigint = ` + id
}

// Copies returns a query that counts the subscription's tables that are not yet in state 'r' (ready). The apply worker changes
// their state only when it reaches a certain LSN of the provider.
func (Dialect) Copies() string {
	return `SELECT to_jsonb(count(*)) FROM pg_subscription_rel r WHERE srsubid::bigint = $1 AND srsubstate <> 'r' AND ` + isTable
}

// Sends returns a query for the tables that the given publications publish.
func (Dialect) Sends() string { return engine.PublishedSQL }

// Decodable returns true, because subscriptions read publications, which pgoutput can decode.
func (Dialect) Decodable() bool { return true }

// Queue returns no table, because subscribers receive only row changes.
func (Dialect) Queue() topology.TableName { return topology.TableName{} }

// Command is never called, because there is no queue table.
func (Dialect) Command(map[string]string, []string) engine.Command { return engine.Command{} }

// Conflicts returns "", because apply workers resolve no conflicts: they stop, or skip a change whose row is missing.
func (Dialect) Conflicts() string { return "" }

// Author extracts the subscription's OID from the name of a replication origin: pg_<suboid> for an apply worker,
// pg_<suboid>_<reloid> for the initial copy of a table.
func (Dialect) Author(origin string, _ []engine.Subscription) (uint32, bool) {
	rest, ok := strings.CutPrefix(origin, "pg_")
	if !ok {
		return 0, false
	}
	head, _, _ := strings.Cut(rest, "_")
	oid, err := strconv.ParseUint(head, 10, 32)
	return uint32(oid), err == nil
}

// Primed returns false, because a subscription's progress is zero until it has applied its first transaction.
func (Dialect) Primed() bool { return false }

// Prepared returns a query that finds a subscription's prepared transactions by their GID, pg_gid_<suboid>_<xid>.
func (Dialect) Prepared() string {
	return `SELECT coalesce(jsonb_agg(substring(gid FROM '[0-9]+$') ORDER BY gid), '[]')
		FROM pg_prepared_xacts WHERE database = current_database() AND gid ~ ('^pg_gid_' || $1 || '_[0-9]+$')`
}

// Rests recognises the wait events of an apply worker that has processed all that it has received, or is still connecting. A
// worker checks for changes to its subscription before it begins a transaction, but not within one.
func (Dialect) Rests(event string) engine.Rest {
	switch event {
	case "LogicalApplyMain":
		return engine.Listening
	case "LibPQWalReceiverConnect", "LibPQWalReceiverReceive", // 16
		"LibpqwalreceiverConnect", "LibpqwalreceiverReceive": // 17 on
		return engine.Connecting
	}
	return engine.Working
}

// EndConnecting returns a query that terminates the workers of a disabled subscription that are waiting for the provider.
func (Dialect) EndConnecting() string {
	return `SELECT to_jsonb(count(pg_terminate_backend(w.pid)))
	FROM pg_stat_subscription w JOIN pg_stat_activity a ON a.pid = w.pid
	JOIN pg_subscription s ON s.oid = w.subid AND NOT s.subenabled
	WHERE w.subid::bigint = $1 AND a.backend_type LIKE 'logical replication%' AND (lower(a.wait_event) LIKE 'libpqwalreceiver%'
		OR a.wait_event = 'LogicalApplyMain' AND ` + open + ` AND w.last_msg_receipt_time < clock_timestamp() - interval '1 second')`
}

// Disable returns the statement that disables a subscription.
func (Dialect) Disable(name string) string {
	return "ALTER SUBSCRIPTION " + postgres.Ident(name) + " DISABLE"
}

// Enable returns the statement that enables a subscription.
func (Dialect) Enable(name string) string {
	return "ALTER SUBSCRIPTION " + postgres.Ident(name) + " ENABLE"
}

// Redirect returns the statement that changes a subscription's connection string.
func (Dialect) Redirect(name, dsn string) string {
	return "ALTER SUBSCRIPTION " + postgres.Ident(name) + " CONNECTION " + postgres.Literal(dsn)
}

// Drop returns statements that drop a subscription but leave its slot on the provider. While a subscription has a slot, DROP
// SUBSCRIPTION cannot run in a transaction, and fails if the provider is unreachable.
func (Dialect) Drop(name string) string {
	q := postgres.Ident(name)
	return "ALTER SUBSCRIPTION " + q + " DISABLE; ALTER SUBSCRIPTION " + q + " SET (slot_name = NONE); DROP SUBSCRIPTION " + q
}

// Create returns a CREATE SUBSCRIPTION with origin = none. The owner is set afterwards, because the role that may create
// subscriptions need not be the one that applies their changes.
func (Dialect) Create(l engine.Link) (string, error) {
	quoted := make([]string, len(l.Publications))
	for i, p := range l.Publications {
		quoted[i] = postgres.Ident(p)
	}
	options := append([]string{
		"enabled = false", "create_slot = false", "copy_data = false", "origin = none", "slot_name = " + postgres.Literal(l.Slot),
	}, l.Options...)
	if !slices.ContainsFunc(l.Options, func(o string) bool { return strings.HasPrefix(o, "streaming") }) {
		options = append(options, "streaming = off") // not the default from PostgreSQL 18 on; see Findings
	}
	sql := "CREATE SUBSCRIPTION " + postgres.Ident(l.Name) + " CONNECTION " + postgres.Literal(l.ConnInfo) +
		" PUBLICATION " + strings.Join(quoted, ", ") + " WITH (" + strings.Join(options, ", ") + ")"
	if l.Owner != "" {
		sql += "; ALTER SUBSCRIPTION " + postgres.Ident(l.Name) + " OWNER TO " + postgres.Ident(l.Owner)
	}
	return sql, nil
}

// Findings reports three problems: Healer's role lacks the privileges of the subscription's owner, the subscription also
// receives the changes that its provider has applied from other nodes (origin = any), or it streams open transactions.
func (Dialect) Findings(s engine.Subscription, known bool) []topology.Finding {
	var out []topology.Finding
	name := postgres.Ident(s.Name)
	if !s.Owned {
		out = append(out, codes.New("subscription_owner").Unready(true).
			Remedyf("ALTER SUBSCRIPTION %s OWNER TO ..., or GRANT the owning role to Healer's role", name).
			Findingf("Healer's role is not a member of the role that owns subscription %q, "+
				"so it cannot disable the subscription when a node fails", s.Name))
	}
	if known && s.Forwards != "none" {
		out = append(out, codes.New("subscription_origin").Unready(true).
			Remedyf("ALTER SUBSCRIPTION %s SET (origin = none)", name).
			Findingf("subscription %q has origin = any: "+
				"it also receives changes that its publisher applied from other nodes, so changes loop", s.Name))
	}
	if known && s.Streams {
		out = append(out, codes.New("subscription_streams").
			Remedyf("ALTER SUBSCRIPTION %s SET (streaming = off)", name).
			Findingf("subscription %q streams large transactions before their commits: after ROLLBACK TO SAVEPOINT, "+
				"PostgreSQL can apply the rows that were rolled back, or omit a new column", s.Name))
	}
	return out
}

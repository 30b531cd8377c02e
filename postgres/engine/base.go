package engine

import (
	"context"
	"slices"
	"time"

	"healer/postgres"
	needed "healer/postgres/grants"
	"healer/topology"
)

// base is the information that any role can read from any server: its identity, its settings, and the role's own privileges.
type base struct {
	Version    int               `json:"version"`
	SystemID   uint64            `json:"system_id,string"`
	StartedAt  int64             `json:"started_at"`
	Database   string            `json:"database"`
	Timeline   uint32            `json:"timeline"`
	InRecovery bool              `json:"in_recovery"`
	Flushed    topology.LSN      `json:"flushed"`
	Checkpoint topology.LSN      `json:"checkpoint"`
	Role       string            `json:"role"`
	Super      bool              `json:"super"`
	Replicates bool              `json:"replicates"`
	Stats      bool              `json:"stats"`
	ConnInfo   bool              `json:"conninfo"`
	Altered    bool              `json:"altered"`
	ReplicaSet *bool             `json:"replica_role"`
	Settings   map[string]string `json:"settings"`
	// StandbyNames and FlushesOften are as in topology.NodeState.
	StandbyNames string `json:"standby_names"`
	FlushesOften bool   `json:"flushes_often"`
	// Subscribes is set if the database has native subscriptions.
	Subscribes bool     `json:"subscribes"`
	Extensions []string `json:"extensions"`
	// Functions says whether the role may execute each function that Healer needs, by its signature in this server version.
	Functions map[string]bool `json:"functions"`
	// LacksRDS is set if the server has the role grants.RDSReplication, and Healer's role is not a member of it.
	LacksRDS bool `json:"lacks_rds"`
	// Now is the server's time in microseconds, at some moment between sent and received.
	Now            int64 `json:"now"`
	sent, received time.Time
}

func (b base) identity() topology.Identity {
	return topology.Identity{SystemID: b.SystemID, Timeline: b.Timeline, StartedAt: b.StartedAt}
}

func (b base) clock() topology.ClockReading {
	return topology.ClockReading{Time: fromMicros(b.Now), Sent: b.sent, Received: b.received}
}

// Grants are the privileges that determine which catalogs a query can use.
type Grants struct {
	Progress bool // pg_show_replication_origin_status
	ConnInfo bool // pg_subscription.subconninfo
	Altered  bool // pg_subscription.xmin, with track_commit_timestamp on
}

func (b base) grants() Grants {
	return Grants{Progress: b.Functions[fnOriginStatus], ConnInfo: b.ConnInfo, Altered: b.Altered}
}

func (b base) has(extension string) bool { return slices.Contains(b.Extensions, extension) }

// startedAtSQL is the postmaster's start time in microseconds. It is exact, so that every agent gets the same number.
const startedAtSQL = `(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint`

// baseSQL takes the timeline from the name of the current WAL file, because the control file shows a new timeline only
// after its first checkpoint.
const baseSQL = `SELECT jsonb_build_object(
	'version', current_setting('server_version_num')::int,
	'system_id', (SELECT system_identifier::text FROM pg_control_system()),
	'started_at', ` + startedAtSQL + `,
	'now', (extract(epoch FROM clock_timestamp()) * 1000000)::bigint,
	'database', current_database(),
	'in_recovery', pg_is_in_recovery(),
	'timeline', CASE WHEN pg_is_in_recovery()
		THEN (SELECT timeline_id FROM pg_control_checkpoint())
		ELSE ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int END,
	'flushed', CASE WHEN pg_is_in_recovery()
		THEN coalesce(pg_last_wal_replay_lsn(), '0/0') ELSE pg_current_wal_flush_lsn() END,
	'checkpoint', (SELECT checkpoint_lsn FROM pg_control_checkpoint()),
	'standby_names', current_setting('synchronous_standby_names'),
	'flushes_often', current_setting('wal_writer_delay')::interval <= '2ms',
	'role', current_user,
	'super', r.rolsuper,
	'replicates', r.rolreplication OR r.rolsuper,
	'lacks_rds', NOT pg_has_role(to_regrole('` + needed.RDSReplication + `')::oid, 'USAGE'),
	'stats', pg_has_role('pg_read_all_stats', 'USAGE'),
	'conninfo', has_column_privilege('pg_subscription', 'subconninfo', 'SELECT'),
	'altered', has_column_privilege('pg_subscription', 'xmin', 'SELECT') AND current_setting('track_commit_timestamp')::boolean,
	'replica_role', CASE WHEN current_setting('server_version_num')::int >= 150000 THEN
		has_parameter_privilege('session_replication_role', 'SET') END,
	'subscribes', EXISTS (SELECT FROM pg_subscription WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())),
	'extensions', (SELECT coalesce(jsonb_agg(extname), '[]') FROM pg_extension),
	'settings', (SELECT jsonb_object_agg(name, current_setting(name, true)) FROM unnest($1::text[]) name WHERE current_setting(name, true) IS NOT NULL),
	'functions', (SELECT jsonb_object_agg(p.oid::regprocedure::text, has_function_privilege(p.oid, 'EXECUTE'))
		FROM pg_proc p WHERE p.proname = ANY ($2::text[]::name[]) AND p.pronamespace = 'pg_catalog'::regnamespace)
) FROM pg_roles r WHERE r.rolname = current_user`

// readBase reads the base, and runs further queries in the same round trip.
func readBase(ctx context.Context, s *postgres.Server, more ...postgres.Query) (base, error) {
	b := base{sent: time.Now()}
	err := s.Batch(ctx, append([]postgres.Query{{SQL: baseSQL, Args: []any{settingNames(), needed.FunctionNames()}, Into: &b}}, more...)...)
	b.received = time.Now()
	if err != nil || b.Replicates {
		return b, err
	}
	err = s.Exec(ctx, maySlotsSQL)
	b.Replicates = err == nil
	if postgres.Is(err, "42501") {
		return b, nil
	}
	return b, err
}

// maySlotsSQL fails if the role may not use replication slots. Managed services allow that without the REPLICATION attribute,
// so it has to be tried. It is harmless: no slot can have this name, and the server checks the privilege first.
const maySlotsSQL = `DO $$ BEGIN PERFORM pg_drop_replication_slot('healer: only a check of the privilege');
	EXCEPTION WHEN undefined_object OR invalid_name OR object_not_in_prerequisite_state THEN NULL; END $$`

package discover

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/data/server/owner"
	"healer/internal/sql/db"
	"healer/internal/text/remedy"
	"healer/postgres"
	"healer/postgres/conninfo"
	"healer/topology"
)

const (
	// within is the time limit for reading one server.
	within = 10 * time.Second
	// minVersion is the first version with subscriptions of origin = none, minExtension the first
	// on which an extension's mesh can be healed.
	minVersion, minExtension = 160000, 150000
)

// server is one server and database, according to its catalogs.
type server struct {
	identity
	Role        string   `json:"role"`
	Version     int      `json:"version"`
	InRecovery  bool     `json:"in_recovery"`
	ClusterName string   `json:"cluster_name"`
	Readable    bool     `json:"readable"`
	Engines     []string `json:"engines"`
	// Subscribes is true if there are native subscriptions.
	Subscribes bool `json:"subscribes"`
	Super      bool `json:"super"`
	// NodeName is the server's name in the extension, and Self its number there.
	NodeName string `json:"-"`
	Self     uint32 `json:"-"`

	// Place is how many other databases of the server get their agents' ports before this one.
	Place int `json:"place"`

	// Untrusted are the roles whose migrations may need schema.trust.
	Untrusted []string `json:"-"`

	Subscriptions []subscription `json:"-"`
	Slots         []slot         `json:"-"`
}

// identity identifies a server. Copies have the same system identifier, but another start time.
type identity struct {
	SystemID  string `json:"system_id"`
	StartedAt string `json:"started_at"`
	Database  string `json:"database"`
}

type subscription struct {
	ID       uint32 `json:"id"`
	Name     string `json:"name"`
	Slot     string `json:"slot"`
	Enabled  bool   `json:"enabled"`
	Origin   string `json:"origin"`
	ConnInfo string `json:"conninfo"`
	// Peer is the provider's number in the extension: its server.Self.
	Peer uint32 `json:"peer"`
	// Received is the position that the worker has received of the provider's log.
	Received topology.LSN `json:"received"`
}

// slot is a logical slot with its present reader.
type slot struct {
	Name        string `json:"name"`
	Plugin      string `json:"plugin"`
	Application string `json:"application"`
	Client      string `json:"client"`
	// Written is the position that the reader has reported, Sent what was sent to it.
	Written topology.LSN `json:"written"`
	Sent    topology.LSN `json:"sent"`
}

func (s server) has(name string) bool {
	return slices.ContainsFunc(s.Slots, func(o slot) bool { return o.Name == name })
}

// placeSQL counts the server's replicated databases that come before this one: first those that have agents
// already, as their recovery slots show, then the older ones.
const placeSQL = `(WITH d AS (SELECT oid, datname, NOT EXISTS (SELECT FROM pg_replication_slots
			WHERE database = datname AND ` + db.IsRecoverySlot + `) AS unwatched FROM pg_database)
	SELECT count(*) FROM d, d me WHERE me.datname = current_database() AND (d.unwatched, d.oid) < (me.unwatched, me.oid)
		AND EXISTS (SELECT FROM pg_replication_slots WHERE database = d.datname AND NOT temporary)
		AND (NOT d.unwatched OR EXISTS (SELECT FROM pg_subscription WHERE subdbid = d.oid)))`

// whoSQL works on every version, for every role.
const whoSQL = `SELECT jsonb_build_object(
	'system_id', (SELECT system_identifier::text FROM pg_control_system()),
	'started_at', (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint::text,
	'database', current_database(), 'role', current_user,
	'version', current_setting('server_version_num')::int, 'in_recovery', pg_is_in_recovery(),
	'cluster_name', current_setting('cluster_name'), 'place', ` + placeSQL + `,
	'subscribes', EXISTS (SELECT FROM pg_subscription WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())),
	'super', (SELECT rolsuper FROM pg_roles WHERE rolname = current_user),
	'readable', has_column_privilege('pg_subscription', 'subconninfo', 'SELECT'),
	'engines', (SELECT coalesce(jsonb_agg(extname ORDER BY extname), '[]') FROM pg_extension
		WHERE extname IN ('pglogical', 'spock', 'bdr')))`

const subscriptionsSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object(
	'id', oid::bigint, 'name', subname, 'slot', coalesce(subslotname, ''), 'enabled', subenabled,
	'origin', suborigin, 'conninfo', %s,
	'received', (SELECT coalesce(max(w.received_lsn), '0/0') FROM pg_stat_subscription w
		WHERE w.subid = s.oid AND w.relid IS NULL AND w.leader_pid IS NULL)) ORDER BY subname), '[]')
FROM pg_subscription s WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())`

// extensionSQL reads the catalogs of pglogical or Spock, which are alike; %[1]s is the schema.
const extensionSQL = `SELECT jsonb_build_object(
	'node', (SELECT n.node_name FROM %[1]s.local_node l JOIN %[1]s.node n ON n.node_id = l.node_id),
	'self', (SELECT l.node_id::bigint FROM %[1]s.local_node l),
	'subscriptions', (SELECT coalesce(jsonb_agg(jsonb_build_object(
		'id', s.sub_id::bigint, 'peer', s.sub_origin::bigint, 'name', s.sub_name, 'slot', s.sub_slot_name, 'enabled', s.sub_enabled,
		'origin', CASE WHEN coalesce(array_length(s.sub_forward_origins, 1), 0) = 0 THEN 'none' ELSE 'any' END,
		'conninfo', i.if_dsn) ORDER BY s.sub_name), '[]')
	FROM %[1]s.subscription s JOIN %[1]s.local_node l ON l.node_id = s.sub_target
	JOIN %[1]s.node_interface i ON i.if_id = s.sub_origin_if))`

const slotsSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object(
	'name', s.slot_name, 'plugin', s.plugin,
	'application', coalesce(r.application_name, ''), 'client', coalesce(host(r.client_addr), ''),
	'written', coalesce(r.write_lsn, '0/0'), 'sent', coalesce(r.sent_lsn, '0/0')) ORDER BY s.slot_name), '[]')
FROM pg_replication_slots s LEFT JOIN pg_stat_replication r ON r.pid = s.active_pid
WHERE s.slot_type = 'logical' AND s.database = current_database() AND NOT s.temporary`

// read reads the server to which a connection string leads.
func read(ctx context.Context, dsn conninfo.Params) (server, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	s, err := postgres.Open("", dsn.String())
	if err != nil {
		return server{}, err
	}
	defer s.Close()
	var out server
	if err := s.JSON(ctx, &out, whoSQL); err != nil {
		return server{}, err
	}
	if err := out.fit(); err != nil {
		return server{}, err
	}
	if out.engine() != config.EngineNative {
		var p struct {
			Node          string         `json:"node"`
			Self          uint32         `json:"self"`
			Subscriptions []subscription `json:"subscriptions"`
		}
		if err := s.JSON(ctx, &p, fmt.Sprintf(extensionSQL, out.engine())); err != nil {
			return server{}, err
		}
		out.NodeName, out.Self, out.Subscriptions = p.Node, p.Self, p.Subscriptions
	} else if err := s.JSON(ctx, &out.Subscriptions, fmt.Sprintf(subscriptionsSQL, map[bool]string{true: "subconninfo", false: "''"}[out.Readable])); err != nil {
		return server{}, err
	} else if err := s.JSON(ctx, &out.Untrusted, owner.UntrustedSQL, []string{}); err != nil {
		return server{}, err
	}
	return out, s.JSON(ctx, &out.Slots, slotsSQL)
}

// engine is how the server replicates. Native subscriptions come first, because an extension may be
// there for other purposes.
func (s server) engine() config.Engine {
	for _, e := range []config.Engine{config.EnginePglogical, config.EngineSpock} {
		if !s.Subscribes && slices.Contains(s.Engines, string(e)) {
			return e
		}
	}
	return config.EngineNative
}

// fit refuses a server that cannot be used.
func (s server) fit() error {
	switch {
	case s.InRecovery:
		return codes.New("in_recovery").Remedy("connect to its primary instead").Errorf("it is a standby")
	case s.engine() != config.EngineNative && s.Version < minExtension:
		return codes.New("version_unfit").
			Remedyf("healer needs PostgreSQL 15 or later on every node of %s", s.engine()).
			Errorf("it runs PostgreSQL %d.%d", s.Version/10000, s.Version%10000)
	case s.engine() != config.EngineNative && !s.Super:
		sql := remedy.Local(string(s.engine()), "ALTER ROLE "+postgres.Ident(s.Role)+" SUPERUSER")
		return codes.New("not_superuser").Remedyf("%s, or name one that is", sql).
			Errorf("role %s is not a superuser, which is required to administer %s", s.Role, s.engine())
	case s.engine() != config.EngineNative:
		return nil
	case s.Version < minVersion:
		return codes.New("version_unfit").Remedy("healer needs PostgreSQL 16 or later on every node").
			Errorf("it runs PostgreSQL %d.%d", s.Version/10000, s.Version%10000)
	case !s.Readable && s.Subscribes:
		return codes.New("conninfo_unreadable").
			Remedyf("as a superuser run in database %s of every node: GRANT SELECT (subconninfo) ON "+
				"pg_catalog.pg_subscription TO %s;\nIf a managed service refuses that, write the file yourself "+
				"(docs/reference/configuration.md#example): agents do without it, "+
				"and healer doctor lists what else the role lacks", postgres.Ident(s.Database), postgres.Ident(s.Role)).
			Errorf("role %s may not read pg_subscription.subconninfo, which Healer needs to find the other nodes",
				s.Role)
	}
	return nil
}

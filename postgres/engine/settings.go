package engine

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/postgres"
	"healer/postgres/conninfo"
	"healer/topology"
)

// subscriptionSettings holds a subscription's options, as columns of pg_subscription. Older PostgreSQL
// versions lack some of them.
type subscriptionSettings struct {
	Owner            string `json:"owner"`
	Binary           bool   `json:"subbinary"`
	TwoPhase         string `json:"subtwophasestate"`
	DisableOnError   bool   `json:"subdisableonerr"`
	PasswordRequired bool   `json:"subpasswordrequired"`
	RunAsOwner       bool   `json:"subrunasowner"`
	Failover         bool   `json:"subfailover"`
	Commit           string `json:"subsynccommit"`
	// These exist from 19 on.
	RetainDead      bool   `json:"subretaindeadtuples"`
	MaxRetention    int    `json:"submaxretention"`
	ReceiverTimeout string `json:"subwalrcvtimeout"`
}

const readableColumnsSQL = `SELECT to_jsonb(string_agg(quote_ident(attname), ', ')) FROM pg_attribute
	WHERE attrelid = 'pg_subscription'::regclass AND attnum > 0 AND attname <> 'subconninfo' AND has_column_privilege(attrelid, attnum, 'SELECT')`

// settingsOf reads a subscription's options. It first looks up the readable columns, because they differ between versions, and
// selecting the whole row needs the privilege to read subconninfo.
func settingsOf(ctx context.Context, s *postgres.Server, id uint32) (set subscriptionSettings, err error) {
	var columns string
	if err := s.JSON(ctx, &columns, readableColumnsSQL); err != nil {
		return set, err
	}
	err = s.JSON(ctx, &set, `SELECT jsonb_build_object('owner', pg_get_userbyid(s.subowner)) || to_jsonb(s)
		FROM (SELECT `+columns+` FROM pg_subscription) s WHERE s.oid::bigint = $1`, int64(id))
	return set, err
}

// options returns the CREATE SUBSCRIPTION options whose values differ from the default. streaming is not kept.
func (s subscriptionSettings) options() (out []string) {
	for _, o := range []struct {
		said string
		is   bool
	}{
		{"binary = true", s.Binary},
		{"two_phase = true", s.TwoPhase == "p" || s.TwoPhase == "e"}, // pending or enabled
		{"disable_on_error = true", s.DisableOnError},
		{"password_required = false", !s.PasswordRequired},
		{"run_as_owner = true", s.RunAsOwner},
		{"failover = true", s.Failover},
		{"synchronous_commit = " + postgres.Literal(s.Commit), s.Commit != "" && s.Commit != "off"},
		{"retain_dead_tuples = true", s.RetainDead},
		{fmt.Sprintf("max_retention_duration = %d", s.MaxRetention), s.MaxRetention > 0},
		{"wal_receiver_timeout = " + postgres.Literal(s.ReceiverTimeout), s.ReceiverTimeout != "" && s.ReceiverTimeout != "-1"},
	} {
		if o.is {
			out = append(out, o.said)
		}
	}
	return out
}

// needsSuperuser reports whether only a superuser may create the subscription. Other roles must have a password in the
// connection string. A connection string that cannot be read is assumed to have one.
func (l Link) needsSuperuser() bool {
	info, err := conninfo.ParseStored(l.ConnInfo)
	return slices.Contains(l.Options, "password_required = false") || l.ConnInfo != "" && (err != nil || info.Get("password") == "")
}

// role is what a node's catalogs say about Healer's role and the future owner of a
// subscription.
type role struct {
	// Mighty is set if the owner can become a superuser. Such a role is never to be granted.
	Mighty bool `json:"mighty"`

	Me    string `json:"me"`
	Super bool   `json:"super"`
	Owner bool   `json:"owner"`
	// Sets is true if Healer's role may SET ROLE to the owner, Creates if it has pg_create_subscription, and Database if it has
	// CREATE on this database.
	Sets     bool `json:"sets"`
	Creates  bool `json:"creates"`
	Database bool `json:"database"`
}

const roleSQL = `SELECT jsonb_build_object('me', current_user, 'super', m.rolsuper, 'owner', o.oid IS NOT NULL,
	'sets', coalesce(pg_has_role(o.oid, 'SET'), false), 'creates', pg_has_role('pg_create_subscription', 'USAGE'),
	'mighty', EXISTS (SELECT FROM pg_roles u WHERE u.rolsuper AND pg_has_role(o.oid, u.oid, 'SET')),
	'database', has_database_privilege(current_database(), 'CREATE'))
	FROM pg_roles m LEFT JOIN pg_roles o ON o.rolname = $1 WHERE m.rolname = current_user`

// MayJoin checks that Join could create the subscription on the node with its owner, and that the owner could apply changes to
// the given tables. If not, the error includes the GRANT that fixes it. Missing tables are ignored.
func (e *Engine) MayJoin(ctx context.Context, node string, l Link, tables []topology.TableName) error {
	s, err := e.server(node)
	if err != nil || l.Owner == "" {
		return err
	}
	var r role
	if err := s.JSON(ctx, &r, roleSQL, l.Owner); err != nil {
		return err
	}
	if !r.Owner {
		return codes.New("subscription_owner").On(node).
			Remedyf("create it as on the other nodes: CREATE ROLE %s LOGIN ...", postgres.Ident(l.Owner)).
			Errorf("cannot create subscription %q: its intended owner, role %q, does not exist", l.Name, l.Owner)
	}
	if missing := r.missing(s.Database(), l); len(missing) > 0 {
		return codes.New("subscription_owner").On(node).
			Remedyf("as a superuser on %s: %s", node, strings.Join(missing, "; ")).
			Errorf("subscription %q must be owned by role %q, "+
				"and Healer's role %q lacks the privileges to create it for that role", l.Name, l.Owner, r.Me)
	}
	return e.applies(ctx, s, l.Name, l.Owner, slices.Contains(l.Options, "run_as_owner = true"), tables)
}

// missing returns the statements that the role needs before it can create the
// subscription.
func (r role) missing(database string, l Link) (out []string) {
	if r.Super {
		return nil
	}
	me, owner := postgres.Ident(r.Me), postgres.Ident(l.Owner)
	if l.needsSuperuser() {
		return []string{"put a password into the subscription's connection string, because only a superuser may connect without one"}
	}
	if !r.Creates {
		out = append(out, "GRANT pg_create_subscription TO "+me)
	}
	if !r.Database {
		out = append(out, "GRANT CREATE ON DATABASE "+postgres.Ident(database)+" TO "+me)
	}
	switch {
	case r.Sets:
	case r.Mighty:
		out = append(out, "on all nodes, give the subscriptions to a role that cannot SET ROLE to a superuser: ALTER SUBSCRIPTION ... OWNER TO "+me)
	default:
		out = append(out, "GRANT "+owner+" TO "+me+" WITH SET TRUE")
	}
	return out
}

// deniedSQL selects the tables to which an apply worker may not apply changes. The worker switches to the table's owner or,
// with run_as_owner, needs the privileges itself (SwitchToUntrustedUser and TargetPrivilegesCheck in PostgreSQL's worker). The
// parameters are the subscription's owner, run_as_owner, and the tables' schemas and names.
const deniedSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', c.relname, 'owner', pg_get_userbyid(c.relowner),
			'mighty', EXISTS (SELECT FROM pg_roles u WHERE u.rolsuper AND pg_has_role(c.relowner, u.oid, 'SET')))
		ORDER BY n.nspname, c.relname), '[]')
	FROM unnest($3::text[], $4::text[]) AS t(schema, name) JOIN pg_namespace n ON n.nspname = t.schema
	JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name JOIN pg_roles o ON o.rolname = $1
	WHERE CASE WHEN $2::boolean THEN NOT (has_table_privilege(o.oid, c.oid, 'INSERT') AND has_table_privilege(o.oid, c.oid, 'UPDATE')
			AND has_table_privilege(o.oid, c.oid, 'DELETE') AND has_table_privilege(o.oid, c.oid, 'TRUNCATE'))
		ELSE NOT pg_has_role(o.oid, c.relowner, 'SET') END`

// applies returns an error if the owner of a subscription cannot apply changes of a
// table: its worker would run, and fail at the first one.
func (e *Engine) applies(ctx context.Context, s *postgres.Server, subscription, owner string, asOwner bool, tables []topology.TableName) error {
	schemas, names := make([]string, len(tables)), make([]string, len(tables))
	for i, t := range tables {
		schemas[i], names[i] = t.Schema, t.Name
	}
	var denied []struct {
		topology.TableName
		Owner  string `json:"owner"`
		Mighty bool   `json:"mighty"`
	}
	if err := s.JSON(ctx, &denied, deniedSQL, owner, asOwner, schemas, names); err != nil || len(denied) == 0 {
		return err
	}
	fix := "GRANT " + postgres.Ident(denied[0].Owner) + " TO " + postgres.Ident(owner) + " WITH SET TRUE"
	if denied[0].Mighty {
		fix = fmt.Sprintf("ALTER TABLE %s.%s OWNER TO %s", postgres.Ident(denied[0].Schema), postgres.Ident(denied[0].Name), postgres.Ident(owner))
	}
	if asOwner {
		fix = fmt.Sprintf("GRANT INSERT, UPDATE, DELETE, TRUNCATE ON %s.%s TO %s",
			postgres.Ident(denied[0].Schema), postgres.Ident(denied[0].Name), postgres.Ident(owner))
	}
	return codes.New("apply_denied").On(s.Name()).Remedyf("on %s: %s", s.Name(), fix).
		Errorf("subscription %q belongs to role %q, which lacks the privileges to apply changes to table %s; "+
			"this affects %d tables", subscription, owner, denied[0].TableName, len(denied))
}

// Applies returns an error if a subscription runs but cannot apply changes, because its owner lacks the privileges. Without
// this check, the problem would only show in the server log, at the first change.
func (e *Engine) Applies(ctx context.Context, pairs []Pair) error {
	for _, p := range pairs {
		s, sub, err := e.subscriptionTo(ctx, p.To, p.From)
		if err != nil {
			return err
		}
		t, err := e.dialectOf(ctx, s)
		if err != nil {
			return err
		}
		if !t.Decodable() {
			continue // an extension's workers are superusers
		}
		set, err := settingsOf(ctx, s, sub.ID)
		if err != nil {
			return err
		}
		tables, err := e.Tables(ctx, p.To, topology.Subscription{ID: sub.ID, Name: sub.Name})
		if err != nil {
			return err
		}
		if err := e.applies(ctx, s, sub.Name, set.Owner, set.RunAsOwner, tables); err != nil {
			return err
		}
	}
	return nil
}

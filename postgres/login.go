package postgres

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/postgres/conninfo"
)

const loginSQL = `SELECT coalesce((SELECT jsonb_build_object('exists', true, 'login', rolcanlogin, 'expired', rolvaliduntil < now(),
	'connect', has_database_privilege(oid, current_database(), 'CONNECT')) FROM pg_roles WHERE rolname = $1), '{}')`

// RefusesLogin says why the server refuses the role or password in a subscription's connection string. why is empty if there is
// no sign of a refusal. fix is the SQL that solves the problem on this server, or empty if the connection string has to change.
func (s *Server) RefusesLogin(ctx context.Context, sub conninfo.Params) (why, fix string) {
	var is struct{ Exists, Login, Expired, Connect bool }
	if s.JSON(ctx, &is, loginSQL, sub.Get("user")) != nil {
		return "", ""
	}
	role := Ident(sub.Get("user"))
	switch {
	case !is.Exists:
		return "the role does not exist", "CREATE ROLE " + role + " LOGIN REPLICATION PASSWORD 'AS_BEFORE'"
	case !is.Login:
		return "the role is NOLOGIN", "ALTER ROLE " + role + " LOGIN"
	case !is.Connect:
		return "the role may not connect to the database", "GRANT CONNECT ON DATABASE " + Ident(s.Database()) + " TO " + role
	}
	var refusal *pgconn.PgError
	if !errors.As(s.tryLogin(ctx, sub), &refusal) {
		return "", ""
	}
	switch {
	case refusal.Code == "42501":
		return "the role lacks the REPLICATION attribute", "ALTER ROLE " + role + " REPLICATION"
	case refusal.Code == "28P01" && is.Expired:
		return "the role's password has expired", "ALTER ROLE " + role + " VALID UNTIL 'infinity'"
	case refusal.Code == "28P01" && sub.Get("password") != "":
		return "the subscription's password is rejected", ""
	}
	return "", "" // inconclusive: pg_hba.conf may treat this host differently, or the subscriber may use a password file
}

// tryLogin logs in as a subscription does, but at the node's configured address, because from this host the subscription's
// address may lead to another server. If the subscription requires TLS, the password is never sent without TLS.
func (s *Server) tryLogin(ctx context.Context, sub conninfo.Params) error {
	cfg := s.source.Config(ctx, alone(nil))
	cfg.User, cfg.Password, cfg.AfterConnect = sub.Get("user"), sub.Get("password"), nil
	cfg.RuntimeParams = map[string]string{"replication": "database", "application_name": "healer login check"}
	if slices.Contains([]string{"require", "verify-ca", "verify-full"}, sub.Get("sslmode")) {
		if cfg.TLSConfig == nil {
			return nil
		}
		cfg.Fallbacks = slices.DeleteFunc(cfg.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig == nil })
	}
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err == nil {
		Hangup(conn)
	}
	return err
}

package session

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/conninfo"
)

var shared pgtest.Shared

func TestMain(m *testing.M) { shared.Run(m) }

func source(t *testing.T, dsn string) *Source {
	t.Helper()
	p, err := conninfo.Parse(dsn)
	if err != nil {
		t.Fatal(err)
	}
	s, err := New(p)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// ask returns the single value of a query's result.
func ask(t *testing.T, conn *pgconn.PgConn, sql string) string {
	t.Helper()
	all, err := conn.Exec(t.Context(), sql).ReadAll()
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return string(all[len(all)-1].Rows[0][0])
}

// contrary has settings of a database that would end sessions, stop them, or change what
// they read. It has one for each setting of Settings that a role may set.
func contrary() map[string]string {
	return map[string]string{
		"statement_timeout": "1", "lock_timeout": "1", "idle_session_timeout": "1", "idle_in_transaction_session_timeout": "1",
		"transaction_timeout": "5s", "exit_on_error": "on",
		"client_connection_check_interval": "0", "tcp_keepalives_idle": "1000", "tcp_keepalives_interval": "1000",
		"tcp_keepalives_count": "30", "tcp_user_timeout": "0",
		"default_transaction_read_only": "on", "default_transaction_isolation": "serializable", "default_transaction_deferrable": "on",
		"synchronous_commit": "remote_apply", "row_security": "off", "healer.record_ddl": "on",
		"search_path": "nowhere", "standard_conforming_strings": "off", "array_nulls": "off", "transform_null_equals": "on",
		"client_encoding": "LATIN1", "datestyle": "German", "intervalstyle": "iso_8601", "timezone": "Asia/Tokyo",
		"bytea_output": "escape", "extra_float_digits": "-15", "xmloption": "document", "quote_all_identifiers": "on",
		"application_name": "somebody", "jit": "on", "spock.enable_ddl_replication": "on",
	}
}

func TestSessionsAreAlikeHoweverTheDatabaseIsSet(t *testing.T) {
	for name := range Settings() {
		if contrary()[name] == "" {
			t.Errorf("%s is not tried", name)
		}
	}
	for _, major := range []int{16, 18} {
		server := pgtest.Server(t, localpg.ServerOptions{Major: major, Database: "app"})
		var sql []string // one round trip, because these settings end the next session at once
		for name, value := range contrary() {
			if name != transactionTimeout || major >= 17 {
				sql = append(sql, "ALTER DATABASE app SET "+name+" = '"+value+"'")
			}
		}
		if _, err := server.Exec(t.Context(), strings.Join(sql, ";")); err != nil {
			t.Fatal(err)
		}
		s := source(t, server.DSN())
		for i, o := range []Options{{Path: true}, {}, {Set: map[string]string{"replication": "database"}}} {
			o.Dial = new(net.Dialer).DialContext
			conn, err := s.Connect(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			// Settings of the database remain only where no other source sets them.
			if left := ask(t, conn, `SELECT coalesce(string_agg(name || ' = ' || setting, ', '), '') FROM pg_settings
				WHERE source IN ('database', 'user', 'database user')`); left != "" {
				t.Errorf("PostgreSQL %d, session %d: from the database: %s", major, i, left)
			}
			if from := ask(t, conn, "SELECT coalesce((SELECT source FROM pg_settings WHERE name = 'transaction_timeout'), 'none')"); major >= 17 && i > 0 && from != "client" {
				t.Errorf("PostgreSQL %d, session %d: transaction_timeout took a round trip of its own (%s)", major, i, from)
			}
			if records := ask(t, conn, "SHOW healer.record_ddl"); records != "off" { // pg_settings hides it
				t.Errorf("PostgreSQL %d, session %d: healer.record_ddl is %s", major, i, records)
			}
			if path := ask(t, conn, "SET search_path TO DEFAULT; SHOW search_path"); o.Path != (path == "nowhere") {
				t.Errorf("PostgreSQL %d, session %d: RESET search_path leads to %s", major, i, path)
			}
			_ = conn.Close(t.Context())
		}
	}
}

// TestAnOlderServerTakesItsPlace: what is known of one server must not be assumed of the
// next.
func TestAnOlderServerTakesItsPlace(t *testing.T) {
	young, old := pgtest.Server(t, localpg.ServerOptions{Major: 18}), pgtest.Server(t, localpg.ServerOptions{Major: 16})
	s := source(t, young.DSN())
	for _, at := range []*localpg.Server{young, old, young} {
		conn, err := s.Connect(t.Context(), Options{Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, at.Addr())
		}})
		if err != nil {
			t.Fatal(err)
		}
		if ask(t, conn, "SELECT 'well'") != "well" {
			t.Error("no answer")
		}
		_ = conn.Close(t.Context())
	}
}

func TestEnvironmentDoesNotChangeTheServer(t *testing.T) {
	t.Setenv("PGHOST", "elsewhere")
	t.Setenv("PGHOSTADDR", "10.9.9.9")
	t.Setenv("PGPORT", "1")
	t.Setenv("PGDATABASE", "other")
	t.Setenv("PGUSER", "them")
	t.Setenv("PGPASSWORD", "theirs")
	t.Setenv("PGTARGETSESSIONATTRS", "standby")
	cfg := source(t, "hostaddr=127.0.0.1 dbname=app").driver.Load()
	if cfg.Host != "127.0.0.1" || cfg.Port != 5432 || cfg.Database != "app" || cfg.ValidateConnect != nil {
		t.Errorf("it leads to %s:%d/%s", cfg.Host, cfg.Port, cfg.Database)
	}
	if cfg.User != "them" || cfg.Password != "theirs" {
		t.Error("user and password are the environment's where the string has none")
	}
}

// TestClientKeywordsAreNotSent: libpq's own keywords are not sent to the server, and
// hostaddr is used with the certificate of the name.
func TestClientKeywordsAreNotSent(t *testing.T) {
	s := source(t, "host=db1 hostaddr=10.0.0.1 dbname=app keepalives_idle=3 gssencmode=prefer load_balance_hosts=random "+
		"client_encoding=auto replication=true ssl_min_protocol_version=TLSv1.3 sslmode=require options='-c geqo=off'")
	cfg := s.Config(t.Context(), Options{})
	for name := range cfg.RuntimeParams {
		if _, ok := Settings()[name]; !ok && name != "options" {
			t.Errorf("the server is sent %s", name)
		}
	}
	if cfg.Host != "10.0.0.1" || cfg.TLSConfig.ServerName != "db1" || cfg.TLSConfig.MinVersion != 0x0304 {
		t.Errorf("it leads to %s, whose certificate is %s's, by TLS %x", cfg.Host, cfg.TLSConfig.ServerName, cfg.TLSConfig.MinVersion)
	}
}

func TestFiles(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "services")
	if err := os.WriteFile(file, []byte("[mesh]\nhost=10.0.0.7\ndbname=app\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PGSERVICEFILE", file)
	if cfg := source(t, "service=mesh user=u").driver.Load(); cfg.Host != "10.0.0.7" || cfg.Database != "app" {
		t.Errorf("the service leads to %s/%s", cfg.Host, cfg.Database)
	}
	for dsn, want := range map[string]string{
		"service=none":                              "not defined in the service file",
		"service=mesh servicefile=/no/s3cret":       "cannot be opened: no such file",
		"host=h dbname=a sslrootcert=/no/s3cret":    "file given as sslrootcert cannot be read",
		"host=h sslmode=require sslcert=/no/s3cret": "sslkey",
	} {
		p, err := conninfo.Parse(dsn)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := New(p); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: %v, want %q", dsn, err, want)
		}
	}
}

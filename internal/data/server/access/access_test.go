package access_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/data/server/access"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/grants"
)

// lab is a server on which Healer has the role that healer grants makes.
type lab struct {
	*testing.T
	access.Server

	pg *localpg.Server
}

func newLab(t *testing.T) lab {
	t.Helper()
	t.Parallel()
	l := lab{T: t, pg: pgtest.Server(t, localpg.ServerOptions{})}
	l.admin("CREATE ROLE app LOGIN")
	for _, s := range grants.Statements("healer") {
		l.admin(s.SQL)
	}
	l.admin(`GRANT pg_signal_backend TO healer; GRANT ALTER SYSTEM ON PARAMETER default_transaction_read_only TO healer;
		GRANT EXECUTE ON FUNCTION pg_reload_conf() TO healer`)
	dsn := l.pg.DSN() + " user=healer"
	s, err := postgres.Open("n1", dsn)
	l.must(err)
	t.Cleanup(s.Close)
	l.Server = access.New(s, dsn)
	return l
}

func (l lab) must(err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

func (l lab) admin(sql string) {
	l.Helper()
	conn, err := pgx.Connect(l.Context(), l.pg.DSN()+" default_transaction_read_only=off")
	l.must(err)
	defer conn.Close(l.Context())
	l.must(conn.PgConn().Exec(l.Context(), sql).Close())
}

func (l lab) client(role string) *pgx.Conn {
	l.Helper()
	conn, err := pgx.Connect(l.Context(), l.pg.DSN()+" user="+role)
	l.must(err)
	l.Cleanup(func() { postgres.Hangup(conn.PgConn()) })
	return conn
}

// is returns "on" or "off" for a session's transactions being read-only, or "ended".
func (l lab) is(conn *pgx.Conn) (state string) {
	if conn.QueryRow(l.Context(), "SHOW transaction_read_only").Scan(&state) != nil {
		return "ended"
	}
	return state
}

func (l lab) expect(what string, conn *pgx.Conn, want string) {
	l.Helper()
	if got := l.is(conn); got != want {
		l.Errorf("%s: %s, want %s", what, got, want)
	}
}

func (l lab) becomes(what string, conn func() *pgx.Conn, want string) {
	l.Helper()
	pgtest.Eventually(l.T, pgtest.Patience, what, func() error {
		if got := l.is(conn()); got != want {
			return errors.New(got)
		}
		return nil
	})
}

func TestSwitch(t *testing.T) {
	l := newLab(t)
	fresh := func() *pgx.Conn { return l.client("app") }
	w, reader := l.Switch(), fresh()
	defer w.Close()
	writable := func(patience time.Duration) {
		_, err := w.Writable(l.Context(), patience)
		l.must(err)
	}
	l.must(w.ReadOnly(l.Context()))
	l.becomes("a session from before is read-only", func() *pgx.Conn { return reader }, "on")

	writable(0)
	l.becomes("an idle session, which would stay read-only, is ended", func() *pgx.Conn { return reader }, "ended")
	busy, idle := fresh(), fresh()
	l.expect("a new session", busy, "off")

	l.admin("SELECT pg_reload_conf()")
	l.becomes("a reload makes the server read-only", fresh, "on")
	pgtest.Eventually(t, pgtest.Patience, "the reload is undone", func() error {
		if writable(time.Hour); l.is(busy) != "off" {
			return errors.New("not yet")
		}
		return nil
	})
	writable(0)
	l.expect("a session that was at work during the reload", busy, "off")
	l.becomes("one that was idle is ended", func() *pgx.Conn { return idle }, "ended")

	l.must(l.pg.Kill(l.Context()))
	l.must(l.pg.Start(l.Context()))
	l.expect("after a crash", fresh(), "on")

	for range 2 {
		l.must(access.Release(l.Context(), l.Server.Server))
	}
	l.becomes("a released server is writable", fresh, "off")
	if auto, err := os.ReadFile(filepath.Join(l.pg.DataDir(), "postgresql.auto.conf")); err != nil || strings.Contains(string(auto), "read_only") {
		t.Errorf("postgresql.auto.conf has %s, %v", auto, err)
	}
}

func TestEndSessions(t *testing.T) {
	l := newLab(t)
	admin, idle, working := l.client("postgres"), l.client("app"), l.client("app")
	l.must(working.PgConn().Exec(l.Context(), "BEGIN; SELECT pg_current_xact_id()").Close())
	own, err := l.Session(l.Context())
	l.must(err)
	defer postgres.Hangup(own)
	spared, err := l.EndSessions(l.Context())
	if l.must(err); !slices.Contains(spared, int(admin.PgConn().PID())) {
		t.Errorf("%v are spared, and the superuser's session is not among them", spared)
	}
	if s, err := l.Sessions(l.Context(), time.Time{}); err != nil || len(s.Writers) > 0 {
		t.Errorf("a transaction is left: %+v, %v", s, err)
	}
	l.expect("an idle session", idle, "ended")
	l.expect("a superuser's", admin, "off")
	l.must(own.Exec(l.Context(), "SELECT").Close())
}

func TestRefusal(t *testing.T) {
	l := newLab(t)
	refuses := func(switched bool, want string) {
		t.Helper()
		pgtest.Eventually(t, pgtest.Patience, "the server's refusal is "+want, func() error {
			if why, err := l.Refusal(l.Context(), switched); err != nil || (why == "") != (want == "") || !strings.Contains(why, want) {
				return fmt.Errorf("%q, %w", why, err)
			}
			return nil
		})
	}
	l.admin("ALTER ROLE healer SET default_transaction_read_only = on")
	refuses(false, "")
	l.admin("ALTER ROLE healer RESET ALL")
	w := l.Switch()
	defer w.Close()
	l.must(w.ReadOnly(l.Context()))
	refuses(false, "read-only")
	refuses(true, "")
	l.admin("ALTER DATABASE " + l.Database() + " SET default_transaction_read_only = on")
	refuses(true, "set by: database")
	l.admin("ALTER DATABASE " + l.Database() + " RESET ALL")

	temporary := filepath.Join(l.pg.DataDir(), "base", "pgsql_tmp") // on a full disk it cannot be made
	l.must(errors.Join(os.RemoveAll(temporary), os.Symlink("nowhere/at/all", temporary)))
	refuses(true, "cannot write to tablespace pg_default")
}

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
	"healer/topology"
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
	l := lab{T: t, pg: pgtest.Server(t, localpg.ServerOptions{Database: "app", Conf: map[string]string{"max_connections": "20", "max_prepared_transactions": "2", "restart_after_crash": "on"}})}
	l.admin("CREATE ROLE app LOGIN")
	for _, s := range grants.Statements("healer") {
		l.admin(s.SQL)
	}
	l.admin(`GRANT pg_signal_backend TO healer; GRANT ALTER SYSTEM ON PARAMETER default_transaction_read_only TO healer;
		GRANT EXECUTE ON FUNCTION pg_reload_conf() TO healer`)
	return l.as("healer")
}

// as returns the lab with another pool of sessions, as another agent has.
func (l lab) as(role string) lab {
	dsn := l.pg.DSN() + " user=" + role
	s, err := postgres.Open("n1", dsn)
	l.must(err)
	l.Cleanup(s.Close)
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

func (l lab) becomes(what string, conn *pgx.Conn, want string) {
	l.Helper()
	l.until(what, func() bool { return l.is(conn) == want })
}

func (l lab) until(what string, holds func() bool) {
	l.Helper()
	pgtest.Eventually(l.T, pgtest.Patience, what, func() error {
		if !holds() {
			return errors.New("not yet")
		}
		return nil
	})
}

// fill takes all connections that an ordinary role can get.
func (l lab) fill() (free func()) {
	var all []*pgx.Conn
	for {
		conn, err := pgx.Connect(l.Context(), l.pg.DSN()+" user=app")
		if err != nil {
			break
		}
		all = append(all, conn)
	}
	free = func() {
		for _, conn := range all {
			postgres.Hangup(conn.PgConn())
		}
	}
	l.Cleanup(free)
	return free
}

func TestEndSessions(t *testing.T) {
	l := newLab(t)
	admin, idle, working := l.client("postgres"), l.client("app"), l.client("app")
	l.must(working.PgConn().Exec(l.Context(), "BEGIN; SELECT pg_current_xact_id()").Close())
	l.admin("BEGIN; PREPARE TRANSACTION 'order 7'")
	own, err := l.Session(l.Context())
	l.must(err)
	defer postgres.Hangup(own)
	spared, err := l.EndSessions(l.Context())
	l.must(err)
	if !slices.Contains(spared, int(admin.PgConn().PID())) {
		t.Errorf("%v are spared, and the superuser's session is not among them", spared)
	}
	if s, err := l.Sessions(l.Context(), time.Time{}); err != nil || len(s.Writers) > 0 || !slices.Equal(s.Prepared, []string{"order 7"}) {
		t.Errorf("only the prepared transaction should be left: %+v, %v", s, err)
	}
	l.expect("an idle session", idle, "ended")
	l.expect("a superuser's", admin, "off")
	l.must(own.Exec(l.Context(), "SELECT").Close())
}

func TestRefusal(t *testing.T) {
	l := newLab(t)
	if why, err := l.Refusal(l.Context()); why != "" || err != nil {
		t.Errorf("%q, %v", why, err)
	}
	temporary := filepath.Join(l.pg.DataDir(), "base", "pgsql_tmp") // on a full disk it cannot be made
	l.must(errors.Join(os.RemoveAll(temporary), os.Symlink("nowhere/at/all", temporary)))
	if why, err := l.Refusal(l.Context()); !strings.Contains(why, "cannot write to tablespace pg_default") {
		t.Errorf("%q, %v", why, err)
	}
}

func (l lab) admits(switched bool, want string) {
	l.Helper()
	pgtest.Eventually(l.T, pgtest.Patience, "the reason is "+want, func() error {
		why, crowded, err := l.Admission(l.Context(), switched)
		if err != nil || (why == "") != (want == "") || !strings.Contains(why, want) || crowded != (want == "no connection left") {
			return fmt.Errorf("%q, %t, %w", why, crowded, err)
		}
		return nil
	})
}

func TestAdmission(t *testing.T) {
	l := newLab(t)
	super := l.as("postgres")
	outside, err := pgx.Connect(l.Context(), l.pg.DSNFor("postgres")+" default_transaction_read_only=off")
	l.must(err)
	defer postgres.Hangup(outside.PgConn())
	alter := func(sql string) { l.must(outside.PgConn().Exec(l.Context(), "ALTER "+sql).Close()) }

	alter("ROLE healer SET default_transaction_read_only = on")
	l.admits(false, "")
	alter("ROLE healer RESET ALL")
	l.closes(l.Switch(), true)
	l.admits(false, "read-only")
	l.admits(true, "")
	alter("ROLE healer SET default_transaction_read_only = off")
	for _, c := range []struct{ set, reset, want string }{
		{"SET default_transaction_read_only = on", "RESET ALL", "set by: database"},
		{"ALLOW_CONNECTIONS false", "ALLOW_CONNECTIONS true", "not currently accepting"},
		{"CONNECTION LIMIT 1", "CONNECTION LIMIT -1", "no connection left"},
	} {
		alter("DATABASE app " + c.set)
		l.admits(true, c.want)
		super.admits(true, c.want)
		alter("DATABASE app " + c.reset)
	}
	for _, own := range []string{"NOLOGIN", "CONNECTION LIMIT 0"} {
		alter("ROLE healer " + own)
		if why, crowded, err := l.Admission(l.Context(), true); why != "" || crowded || err == nil {
			t.Errorf("Healer's role has %s: %q, %t, %v", own, why, crowded, err)
		}
		alter("ROLE healer LOGIN CONNECTION LIMIT -1")
	}
	last := l.client("app")
	l.until("the server is full for a superuser too", func() bool {
		l.fill()
		_, crowded, _ := super.Admission(l.Context(), true)
		return crowded
	})
	l.admits(true, "no connection left")
	postgres.Hangup(last.PgConn())
	l.admits(true, "")
	super.admits(true, "")
}

func TestOnlyForeignLockHoldersAreEnded(t *testing.T) {
	l := newLab(t)
	holding := func(role string, key int64) *pgx.Conn {
		conn := l.client(role)
		_, err := conn.Exec(t.Context(), "SELECT pg_advisory_lock_shared($1)", key)
		l.must(err)
		return conn
	}
	key := topology.RecoveryLock("n2")
	foreign, agent, innocent := holding("app", key), holding("healer", key), holding("app", key+1)
	for _, end := range []bool{false, true} {
		found, err := access.ForeignLockHolders(t.Context(), l.Server.Server, []string{"n1", "n2"}, end)
		want := []access.LockHolder{{PID: int(foreign.PgConn().PID()), Role: "app", Ended: end}}
		if err != nil || !slices.Equal(found, want) {
			t.Fatalf("found %+v, want %+v: %v", found, want, err)
		}
	}
	l.expect("another agent", agent, "off")
	l.expect("the holder of another lock", innocent, "off")
}

func TestGrantsRunOnAReadOnlyServer(t *testing.T) {
	l := newLab(t)
	conn, err := pgx.Connect(t.Context(), l.pg.DSN()+" default_transaction_read_only=on")
	l.must(err)
	defer postgres.Hangup(conn.PgConn())
	l.must(conn.PgConn().Exec(t.Context(), grants.Script("second")).Close())
	l.expect("the new role", l.client("second"), "off")
}

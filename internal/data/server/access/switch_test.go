package access_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/data/server/access"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/topology"
)

const alterSystem = "ALTER SYSTEM SET default_transaction_read_only = "

func always() bool { return true }

// guard installs the functions of the login trigger.
func (l lab) guard() {
	if l.pg.Major() < 17 {
		l.Skip("login triggers need PostgreSQL 17")
	}
	l.admin(installed.Script("healer"))
}

// both runs a test without the login trigger and with it.
func both(t *testing.T, test func(l lab, guarded bool)) {
	t.Helper()
	t.Parallel()
	t.Run("plain", func(t *testing.T) { test(newLab(t), false) })
	t.Run("guarded", func(t *testing.T) {
		l := newLab(t)
		l.guard()
		test(l, true)
	})
}

// greets checks what a new client is told, which is how drivers find the primary, and what it gets.
func (l lab) greets(when, want string) {
	l.Helper()
	conn := l.client("app")
	defer postgres.Hangup(conn.PgConn())
	if told, got := conn.PgConn().ParameterStatus("default_transaction_read_only"), l.is(conn); told != want || got != want {
		l.Fatalf("%s: a new session is told %s and gets %s, want %s", when, told, got, want)
	}
}

func (l lab) opens(w *access.Switch) []int {
	l.Helper()
	gone, err := w.Writable(l.Context(), always)
	l.must(err)
	l.greets("after Writable", "off")
	return gone
}

func (l lab) closes(w *access.Switch, want bool) {
	l.Helper()
	was, err := w.ReadOnly(l.Context())
	if err != nil || was != want {
		l.Fatalf("ReadOnly: %t, %v, want %t", was, err, want)
	}
	l.greets("after ReadOnly", "on")
}

func (l lab) reload() {
	l.Helper()
	l.must(access.PlainReload(l.Server.Server)(l.Context()))
}

// openAsBefore does what agents did before there was a login trigger.
func (l lab) openAsBefore() {
	l.Helper()
	l.admin(alterSystem + "off")
	l.reload()
	l.admin(alterSystem + "on")
	l.greets("opened by an earlier release", "off")
}

func (l lab) file(name string) string {
	text, err := os.ReadFile(filepath.Join(l.pg.DataDir(), name))
	l.must(err)
	return string(text)
}

// prepend adds a line to one of the server's files.
func (l lab) prepend(name, line string) (undo func()) {
	path, before := filepath.Join(l.pg.DataDir(), name), l.file(name)
	l.must(os.WriteFile(path, []byte(line+"\n"+before), 0o600))
	return func() { l.must(os.WriteFile(path, []byte(before), 0o600)) }
}

func (l lab) signalPostmaster(signal syscall.Signal) {
	pid, err := strconv.Atoi(strings.Fields(l.file("postmaster.pid"))[0])
	l.must(err)
	l.must(syscall.Kill(pid, signal))
}

// crashBackend returns when the postmaster has recovered from the crash of a backend.
func (l lab) crashBackend() {
	victim, witness := l.client("app"), l.client("app")
	l.must(l.pg.Signal(int(victim.PgConn().PID()), syscall.SIGKILL))
	l.becomes("all sessions end", witness, "ended")
	l.admits(true, "")
}

func (l lab) permanent(err error, names string) {
	l.Helper()
	if err == nil || topology.ClassOf(err) != topology.Permanent || !strings.Contains(err.Error(), names) {
		l.Fatalf("%v: want a permanent fault that names %s", err, names)
	}
}

func TestSwitchWithoutTrigger(t *testing.T) {
	l := newLab(t)
	w, reader := l.Switch(), l.client("app")
	l.closes(w, true)
	l.becomes("a session from before is read-only", reader, "on")
	l.opens(w)
	l.becomes("an idle session, which would stay read-only, is ended", reader, "ended")

	busy, idle := l.client("app"), l.client("app")
	w = l.Switch()
	if gone := l.opens(w); len(gone) > 0 {
		t.Errorf("a restart of the agent has ended %v", gone)
	}
	l.must(w.Reload(l.Context()))
	l.greets("after Healer's own reload", "off")
	l.until("a session that was idle is ended", func() bool {
		l.expect("a session at work", busy, "off")
		return slices.Contains(l.opens(w), int(idle.PgConn().PID()))
	})
	l.reload()
	l.greets("after another's reload", "on")
	l.until("the file has on again", func() bool {
		l.opens(w)
		l.expect("a session at work", busy, "off")
		return strings.Contains(l.file("postgresql.auto.conf"), "'on'")
	})
	l.must(l.pg.Restart(l.Context(), localpg.Immediate))
	l.greets("after a crash", "on")
	l.opens(w)
}

func TestSwitchWithTrigger(t *testing.T) {
	l := newLab(t)
	w := l.Switch()
	l.opens(w)
	idle := l.client("app")
	l.guard()
	l.opens(w)
	l.reload()
	l.greets("after a reload", "off")
	l.opens(w)
	l.expect("a session that was idle", idle, "off")

	l.guard() // an upgrade keeps the trigger
	l.admin("ALTER ROLE app SET default_transaction_isolation = serializable; CREATE ROLE exempt LOGIN; ALTER ROLE exempt SET default_transaction_read_only = off")
	for name, stop := range map[string]func(){
		"the crash of a backend": l.crashBackend,
		"a clean restart":        func() { l.must(l.pg.Restart(l.Context(), localpg.Fast)) },
	} {
		stop()
		l.greets("after "+name, "on")
		early, exempt := l.client("postgres"), l.client("exempt")
		l.opens(w)
		l.becomes("a session that would stay read-only is ended", early, "ended")
		l.expect("a role with its own setting", exempt, "off")
	}
	l.crashBackend()
	l.openAsBefore()
	l.opens(w)

	for _, damage := range []string{"DROP SEQUENCE healer_ddl.permit", "DROP FUNCTION healer_ddl.door", "SELECT healer_ddl.uninstall()"} {
		l.guard()
		l.opens(w)
		l.admin(damage)
		l.greets("after "+damage, "off")
		l.until("the file has on after "+damage, func() bool {
			l.opens(w)
			return strings.Contains(l.file("postgresql.auto.conf"), "'on'")
		})
	}
}

// Each step hides more of the server's value from Healer's role.
func TestReadOnlySaysWhetherItWasWritable(t *testing.T) {
	pgtest.Exhaustive(t)
	both(t, func(l lab, guarded bool) {
		own, other := l.Switch(), l.as("healer").Switch()
		for i, hide := range []func(){
			func() {},
			func() { l.admin("ALTER ROLE healer IN DATABASE app SET default_transaction_read_only = off") },
			func() { l.admin("ALTER ROLE healer SET default_transaction_read_only = off") },
			func() { l.prepend("pg_hba.conf", "host replication healer all reject") },
		} {
			l.Log("step", i)
			hide()
			l.openAsBefore()
			l.closes(own, true)
			l.opens(own)
			l.closes(other, true)
			l.opens(own)
			l.closes(own, true)
			l.reload()
			l.closes(own, false)
			l.closes(l.Switch(), false)
			mark := l.pg.Mark()
			l.closes(own, false)
			if guarded && strings.Contains(l.pg.Logged(mark), "SIGHUP") {
				l.Error("a server that is read-only was reloaded")
			}
		}
		for range 2 {
			l.must(access.Release(l.Context(), l.Server.Server))
		}
		l.greets("after Release", "off")
		var left int
		l.must(l.JSON(l.Context(), &left, "SELECT to_jsonb(count(*)) FROM (SELECT FROM pg_replication_origin UNION ALL SELECT FROM pg_database WHERE to_jsonb(pg_database) @> '{\"dathasloginevt\": true}') x"))
		if auto := l.file("postgresql.auto.conf"); left > 0 || strings.Contains(auto, "read_only") {
			l.Errorf("%d marks and triggers are left, and %s", left, auto)
		}
	})
}

func TestChangesThatTakeNoEffect(t *testing.T) {
	both(t, func(l lab, guarded bool) {
		w := l.Switch()
		l.closes(w, true)
		correct := l.prepend("postgresql.conf", "work_men = 8MB")
		l.closes(l.Switch(), false)
		l.permanent(w.Reload(l.Context()), "postgresql.conf")
		_, err := w.Writable(l.Context(), always)
		l.permanent(err, "postgresql.conf")
		correct()
		l.reload()
		l.greets("at the reload after a failed opening", "on")

		w = l.Switch()
		l.opens(w)
		correct = l.prepend("postgresql.conf", "no setting at all")
		l.permanent(w.Reload(l.Context()), "postgresql.conf")
		l.opens(w)
		if guarded {
			l.closes(w, true)
			l.closes(l.Switch(), false)
		} else {
			_, err = w.ReadOnly(l.Context())
			l.permanent(err, "postgresql.conf")
		}
		l.opens(w)
		correct()

		l.admin("ALTER DATABASE app SET default_transaction_read_only = off")
		_, err = l.Switch().ReadOnly(l.Context())
		l.permanent(err, "ALTER DATABASE")
		l.admin("ALTER DATABASE app RESET ALL; REVOKE EXECUTE ON FUNCTION pg_reload_conf() FROM healer")
		_, err = w.Writable(l.Context(), always)
		l.permanent(err, "healer grants")
		l.as("postgres").reload()
		l.greets("at the reload after a forbidden opening", "on")
	})
}

func TestStalledAgentOpensNothing(t *testing.T) {
	both(t, func(l lab, _ bool) {
		var agents sync.WaitGroup
		for range 3 {
			w := l.as("healer").Switch()
			agents.Go(func() {
				if _, err := w.ReadOnly(l.Context()); err != nil {
					l.Error(err)
				}
			})
		}
		agents.Wait()
		w, successor := l.Switch(), l.as("healer").Switch()
		l.closes(successor, false)
		if _, err := w.Writable(l.Context(), func() bool { return false }); !errors.Is(err, access.ErrNotElected) {
			l.Errorf("not elected: %v", err)
		}
		_, err := w.Writable(l.Context(), func() bool {
			l.closes(successor, false)
			return true
		})
		if err == nil || topology.ClassOf(err) != topology.Transient {
			l.Errorf("deposed during the call: %v", err)
		}
		l.reload()
		l.greets("after the stalled opening", "on")

		elected := true
		_, err = w.Writable(l.Context(), func() bool { return elected })
		l.must(err)
		elected = false
		l.closes(successor, true)
		l.must(w.Reload(l.Context()))
		l.greets("after a reload by the deposed agent", "on")
	})
}

func TestSwitchOnBusyServer(t *testing.T) {
	pgtest.Exhaustive(t)
	both(t, func(l lab, _ bool) {
		w := l.Switch()
		l.closes(w, true)
		l.signalPostmaster(syscall.SIGSTOP)
		time.AfterFunc(1200*time.Millisecond, func() { l.signalPostmaster(syscall.SIGCONT) })
		l.opens(w)

		l.admin("ALTER ROLE healer CONNECTION LIMIT 0") // to Healer, the same as a full server
		l.closes(w, true)
		l.closes(w, false)
		l.opens(w)
		mark := l.pg.Mark()
		l.opens(w)
		if strings.Contains(l.pg.Logged(mark), "SIGHUP") {
			l.Error("a server that is writable was reloaded")
		}
		l.reload()
		l.opens(w)
	})
}

func TestLoginsOnStandby(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	mesh := pgtest.Mesh(t, localpg.Options{Names: []string{"n1", "n2"}})
	l := lab{T: t, pg: mesh.Node("n1")}.as("postgres")
	l.admin("CREATE ROLE app LOGIN; CREATE ROLE healer")
	l.guard()
	w := l.Switch()
	l.opens(w)
	standby, err := mesh.StartStandby(l.Context(), "n1", localpg.StandbyOptions{})
	l.must(err)
	defer func() { l.must(standby.Close()) }()
	for _, isolation := range []string{"serializable", "'read committed'"} {
		l.admin("ALTER ROLE app SET default_transaction_isolation = " + isolation)
		l.must(standby.WaitCaughtUp(l.Context(), "^$"))
		l.opens(w)
		l.admin("COMMENT ON ROLE app IS 'flushes the WAL'")
		l.must(standby.WaitCaughtUp(l.Context(), "^$"))
		conn, err := pgx.Connect(l.Context(), standby.DSN()+" user=app")
		l.must(err)
		postgres.Hangup(conn.PgConn())
	}
	l.must(l.pg.Kill(l.Context()))
	l.must(standby.TakeOver(l.Context()))
	l.must(l.pg.Promote(l.Context()))
	l.greets("after a promotion", "on")
}

func TestServerWithAFullDiskIsClosed(t *testing.T) {
	pgtest.Exhaustive(t)
	both(t, func(l lab, _ bool) {
		w := l.Switch()
		l.closes(w, true)
		l.opens(w)
		l.must(os.Symlink("/dev/full", filepath.Join(l.pg.DataDir(), "postgresql.auto.conf.tmp")))
		before := l.file("postgresql.auto.conf")
		l.closes(l.Switch(), true)
		if l.file("postgresql.auto.conf") != before {
			l.Error("the disk was not full")
		}
		l.opens(w)
	})
}

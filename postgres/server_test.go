package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

var shared pgtest.Shared

func TestMain(m *testing.M) { os.Exit(shared.Run(m)) }

func open(t *testing.T, dsn string) *postgres.Server {
	t.Helper()
	s, err := postgres.Open("n1", dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func fresh(t *testing.T) *postgres.Server {
	t.Helper()
	_, dsn := shared.Database(t)
	return open(t, dsn)
}

func TestFlushCoversAsynchronousCommits(t *testing.T) {
	s := fresh(t)
	ctx := t.Context()
	var written topology.LSN
	err := s.Tx(ctx, []string{"synchronous_commit = off"}, func(tx postgres.Tx) error {
		_, err := tx.Exec(ctx, "CREATE TABLE public.t (a int)")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.JSON(ctx, &written, "SELECT to_jsonb(pg_current_wal_insert_lsn())"); err != nil {
		t.Fatal(err)
	}
	flushed, err := s.Flush(ctx)
	if err != nil || flushed < written {
		t.Fatalf("flushed %v, written %v: %v", flushed, written, err)
	}
}

func TestProgressOfAnUnknownOrigin(t *testing.T) {
	s := fresh(t)
	ctx := t.Context()
	if _, err := s.Progress(ctx, "nobody", true); !postgres.Is(err, "42704") {
		t.Errorf("an origin that does not exist: %v", err)
	}
	origin := "test:" + s.Database()
	if err := s.Exec(ctx, "SELECT pg_replication_origin_create($1)", origin); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Exec(context.WithoutCancel(ctx), "SELECT pg_replication_origin_drop($1)", origin) }()
	if lsn, err := s.Progress(ctx, origin, true); err != nil || lsn != 0 {
		t.Errorf("an origin nothing was replayed for: %v, %v", lsn, err)
	}
}

func TestGapMarkGrowsAndKeepsItsBeginning(t *testing.T) {
	s := fresh(t)
	ctx := t.Context()
	must := func(from, to, wantFrom topology.LSN) {
		t.Helper()
		got, err := s.MarkGap(ctx, "n2", from, to)
		if err != nil {
			t.Fatal(err)
		}
		want := topology.GapMark{Origin: "n2", From: wantFrom, To: to, Mark: mark.Gap(s.Database(), "n2", wantFrom, to)}
		gaps, err := s.Gaps(ctx)
		if err != nil || len(gaps) != 1 || gaps[0] != want || got != want {
			t.Fatalf("gaps %v, returned %v, want %v (%v)", gaps, got, want, err)
		}
	}
	must(10, 20, 10)
	must(10, 20, 10) // again
	must(15, 30, 10) // more of it, by an agent that resumes
	must(18, 25, 10) // the source with the rest died
	if err := s.UnmarkGap(ctx, "n2", 24); !postgres.Is(err, "gap_grew") || topology.ClassOf(err) != topology.Conflict {
		t.Errorf("unmarking a part: %v", err)
	}
	for range 2 {
		if err := s.UnmarkGap(ctx, "n2", 25); err != nil {
			t.Fatal(err)
		}
	}
	if gaps, err := s.Gaps(ctx); err != nil || len(gaps) != 0 {
		t.Errorf("left: %v, %v", gaps, err)
	}
	if _, err := s.MarkGap(ctx, "n2", 2, 1); !postgres.Is(err, "gap_backwards") {
		t.Errorf("backwards: %v", err)
	}
}

func TestGapMarkedByManyAtOnceIsOne(t *testing.T) {
	s := fresh(t)
	var wg sync.WaitGroup
	for i := range topology.LSN(8) {
		wg.Go(func() {
			if _, err := s.MarkGap(t.Context(), "n2", 10, 20+i); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	gaps, err := s.Gaps(t.Context())
	if err != nil || len(gaps) != 1 || gaps[0].From != 10 {
		t.Fatalf("gaps %v, %v", gaps, err)
	}
	if err := s.UnmarkGap(t.Context(), "n2", gaps[0].To); err != nil {
		t.Fatal(err)
	}
}

// A statement whose context ends must end on the server too, and its connection must be
// usable again.
func TestCancelledStatementEndsAtTheServer(t *testing.T) {
	s := fresh(t)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := s.Slow(ctx, "SELECT pg_sleep(600)", nil)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v", err)
	}
	var running int
	if err := s.JSON(t.Context(), &running, `SELECT to_jsonb(count(*)) FROM pg_stat_activity
		WHERE query LIKE '%pg_sleep(600)%' AND state = 'active' AND pid <> pg_backend_pid() AND datname = current_database()`); err != nil || running != 0 {
		t.Errorf("%d still run: %v", running, err)
	}
}

func TestPoolOutlivesItsServer(t *testing.T) {
	server := pgtest.Server(t, localpg.ServerOptions{})
	s := open(t, server.DSN())
	if _, err := s.FlushedLSN(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := server.Kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.FlushedLSN(t.Context()); topology.ClassOf(err) != topology.Transient {
		t.Errorf("a dead server: %v", err)
	}
	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.FlushedLSN(t.Context()); err != nil {
		t.Errorf("a server that is back: %v", err)
	}
}

// An idle session costs the server nothing but the statements that it is for.
func TestPoolAsksNothingOfItsOwn(t *testing.T) {
	server := pgtest.Server(t, localpg.ServerOptions{Conf: map[string]string{"log_statement": "all"}})
	s := open(t, server.DSN())
	for range 3 {
		if err := s.Exec(t.Context(), "SELECT 'asked'"); err != nil {
			t.Fatal(err)
		}
	}
	log := server.Logged(0)
	if n := strings.Count(log, "SELECT 'asked'"); n != 3 || strings.Contains(log, "-- ping") {
		t.Errorf("the server's log has the statement %d times, want 3 and nothing else:\n%s", n, log)
	}
}

func TestCloseLeavesNothingBehind(t *testing.T) {
	_, dsn := shared.Database(t)
	before := goleak.IgnoreCurrent()
	s, err := postgres.Open("n1", dsn)
	if err != nil {
		t.Fatal(err)
	}
	for _, open := range []func(context.Context) error{
		func(ctx context.Context) error { _, err := s.Flush(ctx); return err },
		func(ctx context.Context) error {
			conn, err := s.Session(ctx)
			if err == nil {
				_, err = conn.Exec(ctx, "SELECT set_config('application_name', 'x', false)").ReadAll()
				postgres.Hangup(conn)
			}
			return err
		},
		func(ctx context.Context) error {
			conn, err := s.Replication(ctx)
			if err == nil {
				_, err = conn.Exec(ctx, "IDENTIFY_SYSTEM").ReadAll()
				postgres.Hangup(conn)
			}
			return err
		},
	} {
		if err := open(t.Context()); err != nil {
			t.Error(err)
		}
	}
	s.Close()
	goleak.VerifyNone(t, before)
}

func TestSlotsOfAServer(t *testing.T) {
	s := fresh(t)
	ctx := t.Context()
	name := "slot_" + s.Database()
	defer func() { _ = s.DropSlot(context.WithoutCancel(ctx), name, false) }()
	if err := s.CreateSlot(ctx, name, "pgoutput"); err != nil {
		t.Fatal(err)
	}
	if err := s.CreateSlot(ctx, name, "pgoutput"); !postgres.Is(err, "42710") {
		t.Errorf("twice: %v", err)
	}
	slot, ok, err := s.Slot(ctx, name)
	if err != nil || !ok || slot.Plugin != "pgoutput" || slot.Confirmed == 0 || slot.WALStatus == "" {
		t.Fatalf("slot %+v %v %v", slot, ok, err)
	}
	lsn, err := s.Flush(ctx)
	if err != nil {
		t.Fatal(err)
	}
	at, err := s.AdvanceSlot(ctx, name, lsn)
	if err != nil || at < slot.Confirmed || at > lsn {
		t.Fatalf("advanced to %v of %v: %v", at, lsn, err)
	}
	if back, err := s.AdvanceSlot(ctx, name, slot.Confirmed); err != nil || back != at {
		t.Errorf("backwards: %v, %v", back, err)
	}
	if _, err := s.AdvanceSlot(ctx, "nothing", lsn); !errors.Is(err, postgres.ErrNoSlot) {
		t.Errorf("no slot: %v", err)
	}
	for range 2 {
		if err := s.DropSlot(ctx, name, false); err != nil {
			t.Fatal(err)
		}
	}
}

func TestMovesShareASessionWhileItLives(t *testing.T) {
	pgtest.Exhaustive(t)
	s, ctx := fresh(t), t.Context()
	name := "slot_" + s.Database()
	defer func() { _ = s.DropSlot(context.WithoutCancel(ctx), name, false) }()
	if err := s.CreateSlot(ctx, name, "pgoutput"); err != nil {
		t.Fatal(err)
	}
	move := func() (pid int) {
		t.Helper()
		end, err := s.Flush(ctx)
		if err == nil {
			_, err = s.AdvanceSlot(ctx, name, end)
		}
		if err == nil {
			err = s.JSON(ctx, &pid, `SELECT to_jsonb(pid) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE $1`, "%slot_advance%")
		}
		if err != nil {
			t.Fatal(err)
		}
		return pid
	}
	first := move()
	if second := move(); second != first {
		t.Errorf("sessions %d and %d have moved the slot", first, second)
	}
	if err := s.Exec(ctx, `SELECT pg_terminate_backend($1::int, 30000)`, first); err != nil {
		t.Fatal(err)
	}
	move()
}

// A hanging server must not delay the end of the process.
func TestCloseDoesNotWaitForAHangingServer(t *testing.T) {
	server := pgtest.Server(t, localpg.ServerOptions{})
	before := goleak.IgnoreCurrent()
	s, err := postgres.Open("n1", server.DSN())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.FlushedLSN(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := server.Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer server.Thaw()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := s.FlushedLSN(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a hanging server: %v", err)
	}
	s.Close()
	// The driver's background work has ended too, although the server still does not
	// answer.
	goleak.VerifyNone(t, before)
}

// A cancelled statement is awaited for a moment, because it may hold a lock. One whose
// result is no longer needed is not: a hanging server would delay its own recovery.
func TestUnwantedAnswerIsNotWaitedFor(t *testing.T) {
	server := pgtest.Server(t, localpg.ServerOptions{})
	s := open(t, server.DSN())
	waited, endWaited := context.WithCancelCause(t.Context())
	unwanted, endUnwanted := context.WithCancelCause(t.Context())
	ended := make(chan error, 2)
	for _, ctx := range []context.Context{waited, unwanted} {
		go func() { ended <- s.Exec(ctx, "SELECT pg_catalog.pg_sleep(50)") }()
	}
	for asleep := 0; asleep < 2; {
		if err := s.JSON(t.Context(), &asleep, `SELECT to_jsonb(count(*)) FROM pg_stat_activity WHERE wait_event = 'PgSleep'`); err != nil {
			t.Fatal(err)
		}
	}
	if err := server.Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer server.Thaw()
	endWaited(nil)
	endUnwanted(postgres.ErrUnwanted)
	if err := <-ended; !errors.Is(err, postgres.ErrUnwanted) {
		t.Errorf("first ended what is waited for: %v", err)
	}
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("what is waited for ended with %v", err)
	}
}

// An event trigger may use table names without a schema. Healer's own queries after its
// DDL must not find users' objects.
func TestDDLFiresTriggersAsForEverybody(t *testing.T) {
	s := fresh(t)
	ctx := t.Context()
	if err := s.Exec(ctx, "SET search_path = public; "+pgtest.Audit+"; SET search_path = pg_catalog", postgres.Simple); err != nil {
		t.Fatal(err)
	}
	var path, noted string
	err := s.Tx(ctx, nil, func(tx postgres.Tx) error {
		if err := postgres.DDL(ctx, tx, "CREATE PUBLICATION p"); err != nil {
			return err
		}
		return tx.QueryRow(ctx, "SELECT current_setting('search_path'), command FROM public.ddl_log WHERE command = 'CREATE PUBLICATION'").Scan(&path, &noted)
	})
	if err != nil || path != "pg_catalog" {
		t.Errorf("noted %q, the path is then %q: %v", noted, path, err)
	}
}

// A separate session runs DDL too, so it must be able to reset the search path to the
// database's.
func TestSessionCanResetItsSearchPath(t *testing.T) {
	conn, err := fresh(t).Session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer postgres.Hangup(conn)
	results, err := conn.Exec(t.Context(), "SHOW search_path; SET search_path TO DEFAULT; SHOW search_path").ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	if own, given := string(results[0].Rows[0][0]), string(results[2].Rows[0][0]); own != "pg_catalog" || given != `"$user", public` {
		t.Errorf("the path is %s, and then %s", own, given)
	}
}

// A host that accepts connections but does not answer must not use up the time of the
// next one.
func TestSilentHostLeavesTimeForTheNext(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close() //nolint:errcheck // the test's own
	_, dsn := shared.Database(t)
	at, err := postgres.ParseEndpoint(dsn)
	if err != nil {
		t.Fatal(err)
	}
	_, port, err := net.SplitHostPort(silent.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	s := open(t, fmt.Sprintf("%s host=%s,%s port=%s,%d", dsn, at.Host, at.Host, port, at.Port))
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
	defer cancel()
	conn, err := s.Session(ctx)
	if err != nil {
		t.Fatal(err)
	}
	postgres.Hangup(conn)
	if _, err := s.FlushedLSN(ctx); err != nil {
		t.Error(err)
	}
}

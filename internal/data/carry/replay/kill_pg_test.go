package replay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
	"healer/topology"
)

// mostWritten is about two calls to the target. If an attempt could apply more, the first few would use up the gap, and the later
// kills would interrupt nothing.
const mostWritten = 256 << 10

// limitedConn is a connection that is closed at the given read or write, or once it has written mostWritten bytes.
type limitedConn struct {
	net.Conn
	left, written atomic.Int64
}

func (m *limitedConn) count() {
	if m.left.Add(-1) == 0 || m.written.Load() > mostWritten {
		_ = m.Close()
	}
}

func (m *limitedConn) Read(b []byte) (int, error) {
	m.count()
	return m.Conn.Read(b)
}

func (m *limitedConn) Write(b []byte) (int, error) {
	m.count()
	m.written.Add(int64(len(b)))
	return m.Conn.Write(b)
}

// connectLimited connects to a node; the connection is closed after at most life reads and
// writes.
func (l *lab) connectLimited(node, extra string, life int64) (*pgconn.PgConn, error) {
	cfg, err := pgconn.ParseConfig(l.Mesh.Node(node).DSN() + " " + extra)
	l.Must(err)
	dial := cfg.DialFunc
	cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if err != nil || life == 0 {
			return c, err
		}
		limited := &limitedConn{Conn: c}
		limited.left.Store(life)
		return limited, nil
	}
	return pgconn.ConnectConfig(l.Context(), cfg)
}

// attempt replays once over such connections; life 0 means that one is never closed.
func (l *lab) attempt(slot string, sessionLife, streamLife int64) (apply.Report, error) {
	ctx := l.Context()
	conn, err := l.connectLimited("n3", "", sessionLife)
	if err != nil {
		return apply.Report{}, err
	}
	defer func() { _ = conn.Close(ctx) }()
	s, err := apply.NewSession(ctx, conn, l.target())
	if err != nil {
		return apply.Report{}, err
	}
	repl, err := l.connectLimited("n2", "replication=database", streamLife)
	if err != nil {
		return apply.Report{}, err
	}
	defer func() { _ = repl.Close(ctx) }()
	stream, err := wal.OpenStream(ctx, repl, wal.StreamOptions{
		Node: "n2", Slot: slot, Publications: []string{localpg.Publication}, Until: l.until,
	})
	if err != nil {
		return apply.Report{}, err
	}
	defer func() { _ = stream.Close(ctx) }()
	report, _, err := Replay(ctx, s, stream, l.gap())
	return report, err
}

// TestReplayKilledFiftyTimesAppliesEachTransactionOnce ends the apply session, the stream
// or the backend at fifty random points of one gap.
func TestReplayKilledFiftyTimesAppliesEachTransactionOnce(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const kills = 50
	l := newLab(t, []string{`create table t (id int primary key, v int, pad text)`},
		`insert into t select i, 0, '' from generate_series(1, 20) i`)
	l.Exec("n1", `do $$ begin for i in 1..12000 loop
		insert into t values (100000 + i, i, repeat('x', 200));
		update t set v = v + 1 where id = 1 + i % 20;
		if i % 3 = 0 then delete from t where id = 100000 + i - 1; end if;
		commit; end loop; end $$`)
	l.lose()
	l.watch()
	slot := l.clone()
	rnd := pgtest.Dice(t)

	died, partial := 0, 0
	for died < kills || partial < 5 && !far() && died < 4*kills { // on a busy machine fewer kills hit the middle
		var sessionLife, streamLife int64
		if rnd.IntN(4) > 0 {
			sessionLife = 1 + rnd.Int64N(60)
		} else {
			streamLife = 1 + rnd.Int64N(60)
		}
		before := l.progress("n3")
		_, err := l.attempt(slot, sessionLife, streamLife)
		if err == nil {
			continue
		}
		var f *topology.Fault
		if errors.As(err, &f) && f.Class == topology.Conflict {
			continue // the server has not noticed the end of the last session yet
		}
		var pg *pgconn.PgError
		if errors.As(err, &pg) && pg.Code == "55006" {
			continue // nor that of the stream
		}
		if errors.As(err, &f) && f.Class == topology.Permanent {
			t.Fatalf("a killed connection gave a permanent fault: %v", err)
		}
		died++
		if after := l.progress("n3"); after > before && after < l.gap().Watermark {
			partial++
		}
	}
	t.Logf("%d of %d kills left a part of the gap applied", partial, died)
	if partial < 5 && !far() { // a distant laggard gets this gap in one batch
		t.Errorf("only %d of %d kills left a part of the gap applied", partial, died)
	}
	l.eventually("an undisturbed attempt finishes the gap", func() bool {
		_, err := l.attempt(slot, 0, 0)
		return err == nil
	})
	l.drop(slot)
	l.same("t")
	if got, want := l.progress("n3"), l.gap().Watermark; got != want {
		t.Errorf("progress is %s, want %s", got, want)
	}

	// n3's own WAL shows how often each transaction was committed, and in which order.
	origin := l.origin("n3", "n1")
	var order []topology.LSN
	for _, m := range l.watched("any") {
		if m.Kind == wal.MsgOrigin && m.Origin == origin {
			order = append(order, m.LSN)
		}
	}
	if len(order) != 12000 {
		t.Errorf("%d transactions of n1 were committed, want 12000", len(order))
	}
	if !slices.IsSorted(order) || len(slices.Compact(slices.Clone(order))) != len(order) {
		t.Error("transactions were committed out of order or twice")
	}
	if got := l.watched("none"); len(got) != 0 {
		t.Errorf("the mesh would forward %d messages from n3", len(got))
	}
}

// TestReplayCrashOfTheLaggard kills T between asynchronous commits: its rows and its
// progress are lost together.
func TestReplayCrashOfTheLaggard(t *testing.T) {
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, v int)`})
	l.Exec("n1", `do $$ begin for i in 1..20000 loop insert into t values (i, i); commit; end loop; end $$`)
	l.lose()
	slot := l.clone()
	done := make(chan error, 1)
	go func() {
		_, err := l.attempt(slot, 0, 0)
		done <- err
	}()
	l.eventually("the replay is under way", func() bool { return l.progress("n3") > l.floor })
	l.Must(l.Mesh.Kill(t.Context(), "n3"))
	if err := <-done; err == nil {
		t.Log("the replay was done before the kill")
	}
	l.Must(l.Mesh.Node("n3").Start(t.Context()))
	if rows, commits := l.Text("n3", `select count(*)::text from t`), l.progress("n3"); rows == "20000" && commits < l.gap().Watermark {
		t.Errorf("n3 has all rows at progress %s", commits)
	}
	l.eventually("the replay carries on", func() bool {
		_, err := l.attempt(slot, 0, 0)
		var f *topology.Fault
		if errors.As(err, &f) && f.Class == topology.Permanent {
			t.Fatal(err)
		}
		return err == nil
	})
	l.same("t")
}

// TestReplayChecksProgressMovedByAnAbort ends a session after it has set a transaction's
// position, but before its COMMIT: that moves T's progress without the transaction. For
// comparison it also ends one just after a COMMIT.
func TestReplayChecksProgressMovedByAnAbort(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for _, c := range []struct{ commit, earlier bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		commit := c.commit
		t.Run(fmt.Sprintf("committed=%v,earlier recovery=%v", commit, c.earlier), func(t *testing.T) {
			t.Parallel()
			l := newLab(t, []string{`create table t (id int primary key, v int)`})
			for i := range 5 {
				l.Exec("n1", fmt.Sprintf(`insert into t values (%d, 0)`, i))
			}
			l.lose()
			slot := l.clone()
			conn := l.connect("n3", "")
			s, err := apply.NewSession(t.Context(), conn, l.target())
			l.Must(err)
			stream := l.stream(slot)
			if c.earlier {
				// What an earlier recovery left is F's newest transaction on T.
				l.Must(s.Reach(t.Context(), l.floor))
			}
			var first wal.Message
			var at int64
			for first.Kind != wal.MsgOrigin {
				first, err = stream.Next(t.Context())
				l.Must(err)
				at = max(at, first.Time)
			}
			l.Must(stream.Close(t.Context()))
			sql := fmt.Sprintf(`begin; insert into public.t values (0, 0);
				select pg_catalog.pg_replication_origin_xact_setup('%s', '%s')`, first.LSN, db.Timestamp(at))
			if commit {
				sql += "; commit; begin; insert into public.t values (99, 0)"
			}
			l.Must(conn.Exec(t.Context(), sql).Close())
			l.Must(s.Close(t.Context()))
			l.eventually("the server has noticed", func() bool { return l.progress("n3") == first.LSN })
			if commit {
				l.Exec("n3", `delete from t where id = 0`) // a second replay would restore it
			}
			report, err := apply.Report{}, error(nil)
			l.eventually("the origin is free", func() bool {
				report, err = l.attempt(slot, 0, 0)
				return topology.ClassOf(err) != topology.Conflict
			})
			l.Must(err)
			if want := int64(5); !commit && report.Applied != want || commit && report.Applied != want-1 {
				t.Errorf("applied %d transactions", report.Applied)
			}
			l.CaughtUp("n2", "n3")
			l.same("t")
		})
	}
}

// TestOneSessionPerOrigin: only one session at a time has the origin and the lock.
func TestOneSessionPerOrigin(t *testing.T) {
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key)`})
	_, err := apply.NewSession(t.Context(), l.connect("n3", ""), l.target())
	wantFault(t, err, topology.Conflict, "lock_held") // the apply worker has the origin
	l.lose()
	s, err := apply.NewSession(t.Context(), l.connect("n3", ""), l.target())
	l.Must(err)
	_, err = apply.NewSession(t.Context(), l.connect("n3", ""), l.target())
	wantFault(t, err, topology.Conflict, "lock_held")
	l.Must(s.Close(t.Context()))
	l.eventually("the lock is free again", func() bool {
		s, err := apply.NewSession(t.Context(), l.connect("n3", ""), l.target())
		if err != nil {
			wantFault(t, err, topology.Conflict, "lock_held")
			return false
		}
		return s.Close(t.Context()) == nil
	})
	missing := l.target()
	missing.OriginName = "pg_1"
	l.eventually("nobody holds the lock", func() bool {
		_, err = apply.NewSession(t.Context(), l.connect("n3", ""), missing)
		return topology.ClassOf(err) != topology.Conflict
	})
	wantFault(t, err, topology.Permanent, "origin_missing")
}

func wantFault(t *testing.T, err error, class topology.Class, code string) {
	t.Helper()
	var f *topology.Fault
	if !errors.As(err, &f) || f.Class != class || f.Code != code {
		t.Fatalf("error is %v (%T), want a %s fault %q", err, err, class, code)
	}
	if f.Node == "" || fmt.Sprint(f) == "" {
		t.Errorf("fault %v names no node", f)
	}
}

// TestReplayCommitsNothingElseUnderTheOrigin: the newest commit under the origin shows
// whether the last transaction was committed. So there are no commits but F's and the one
// that moves the progress, not even at the end of the session.
func TestReplayCommitsNothingElseUnderTheOrigin(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, v int)`})
	for i := range 5 {
		l.Exec("n1", fmt.Sprintf(`insert into t values (%d, 0)`, i))
	}
	l.lose()
	before := l.Text("n3", `select pg_current_xact_id()::text`)
	_, _, err := l.replay()
	l.Must(err)
	l.eventually("the session has ended", func() bool {
		return l.Text("n3", `select count(*)::text from pg_locks where locktype = 'advisory'`) == "0"
	})
	got := l.Text("n3", `select count(*)::text from (select (pg_xact_commit_timestamp_origin(id::text::xid)).roident as origin
		from generate_series(`+before+`, pg_snapshot_xmax(pg_current_snapshot())::text::bigint - 1) id) x
		where x.origin = pg_replication_origin_oid('`+l.origin("n3", "n1")+`')`)
	if got != "6" {
		t.Errorf("%s transactions were committed under the origin, want the 5 of n1 and the one that moves the progress", got)
	}
}

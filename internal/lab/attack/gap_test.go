package attack

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// gap describes transactions that the source has and the laggard lacks. It can be written
// as JSON, so that another process can apply it.
type gap struct {
	Floor, Watermark topology.LSN
	Tables           []topology.TableName
	SourceOrigin     string
	SourceAuthors    map[string]string
	Target           apply.Target
	// Settle is that of replay.Gap.
	Settle func(context.Context) (topology.LSN, error) `json:"-"`

	Clone string
	Until topology.LSN
	// The servers' addresses.
	TargetDSN, SourceDSN string
}

// open makes a gap of these transactions, each given as SQL statements.
func (l *lab) open(transactions ...string) gap {
	l.Helper()
	*l.gaps++
	l.exec(source, `select pg_replication_slot_advance('`+recoverySlot+`', pg_current_wal_flush_lsn())`)
	floor := l.progress(laggard, false)
	for _, tx := range transactions {
		l.exec(lost, tx)
	}
	l.CaughtUp(lost, source)
	return l.gapAfter(floor)
}

// gapAfter returns the gap that begins after floor.
func (l *lab) gapAfter(floor topology.LSN) gap {
	l.Helper()
	tables, err := localpg.Rows(l.Context(), l.Mesh.Node(laggard), pgx.RowToStructByPos[topology.TableName],
		`select schemaname::text, tablename::text from pg_publication_tables where pubname = $1`, localpg.Publication)
	l.Must(err)
	g := gap{
		Floor: floor, Watermark: l.progress(source, false), Tables: tables,
		SourceOrigin: l.origin(source, lost), SourceAuthors: l.authors(source),
		Target:    apply.Target{Node: laggard, Origin: lost, OriginName: l.origin(laggard, lost), Authors: l.authors(laggard)},
		Clone:     fmt.Sprintf("attack_%d_c", *l.gaps),
		Until:     l.flushed(source),
		TargetDSN: l.Mesh.Node(laggard).DSN(), SourceDSN: l.Mesh.Node(source).DSN(),
	}
	l.exec(source, `select pg_copy_logical_replication_slot('`+recoverySlot+`', '`+g.Clone+`', false, 'pgoutput')`)
	return g
}

func (g gap) rescue() replay.Gap {
	return replay.Gap{
		Origin: lost, Source: source, SourceOrigin: g.SourceOrigin, Floor: g.Floor, Watermark: g.Watermark,
		Tables: g.Tables, Authors: g.SourceAuthors, Settle: g.Settle,
	}
}

// wires are the connections of one attempt.
type wires struct{ session, stream *Wire }

// dial connects over a Wire.
func dial(ctx context.Context, dsn string, plan Plan) (conn *pgconn.PgConn, w *Wire, err error) {
	cfg, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return nil, nil, err
	}
	plain := cfg.DialFunc
	var dialled atomic.Bool
	cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := plain(ctx, network, addr)
		if err != nil || dialled.Swap(true) {
			return c, err // a second connection is a cancel request for the first one
		}
		w, err = NewWire(c, plan)
		return w, err
	}
	conn, err = pgconn.ConnectConfig(ctx, cfg)
	return conn, w, err
}

// carry makes one attempt to apply the gap.
func carry(ctx context.Context, g gap, session, stream Plan) (wires, *keyset.Touched, error) {
	var w wires
	conn, sw, err := dial(ctx, g.TargetDSN, session)
	w.session = sw
	if err != nil {
		return w, nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	g.Target.Gate = gate.Unchecked() // a gap travels to child processes as JSON, which a gate cannot
	s, err := apply.NewSession(ctx, conn, g.Target)
	if err != nil {
		return w, nil, err
	}
	repl, rw, err := dial(ctx, g.SourceDSN+" replication=database", stream)
	w.stream = rw
	if err != nil {
		return w, nil, err
	}
	defer func() { _ = repl.Close(context.WithoutCancel(ctx)) }()
	st, err := wal.OpenStream(ctx, repl, wal.StreamOptions{
		Node: source, Slot: g.Clone, Publications: []string{localpg.Publication}, Until: g.Until,
	})
	if err != nil {
		return w, nil, err
	}
	defer func() { _ = st.Close(context.WithoutCancel(ctx)) }()
	_, touched, err := replay.Replay(ctx, s, st, g.rescue())
	return w, touched, err
}

// bounded returns a context for one attempt.
func (l *lab) bounded() (context.Context, context.CancelFunc) {
	return context.WithTimeout(l.Context(), patience)
}

// strike applies the gap until a plan interrupts it, and fails the test on an error after
// which a recovery would not try again.
func (l *lab) strike(g gap, session, stream Plan) wires {
	l.Helper()
	ctx, cancel := l.bounded()
	defer cancel()
	w, _, err := carry(ctx, g, session, stream)
	l.retryable(err)
	return w
}

// retryable fails the test on an error after which a recovery would give up.
func (l *lab) retryable(err error) {
	l.Helper()
	var f *topology.Fault
	if errors.As(err, &f) && f.Class == topology.Permanent {
		l.Fatalf("an interrupted attempt returned a permanent fault: %v", err)
	}
	if errors.Is(err, context.DeadlineExceeded) && l.Context().Err() == nil {
		l.Fatalf("the attempt did not notice the interruption: %v", err)
	}
}

// resume applies the gap without an interruption.
func (l *lab) resume(g gap) *keyset.Touched {
	l.Helper()
	for _, n := range []string{source, laggard} {
		if !l.Mesh.Node(n).Running() {
			l.Must(l.Mesh.Node(n).Start(l.Context()))
		}
	}
	var touched *keyset.Touched
	l.eventually("an undisturbed attempt carries the gap over", func() error {
		ctx, cancel := l.bounded()
		defer cancel()
		var err error
		_, touched, err = carry(ctx, g, Plan{}, Plan{})
		l.retryable(err)
		return err
	})
	return touched
}

// drop drops a clone as soon as its walsender has ended.
func (l *lab) drop(clone string) {
	l.Helper()
	l.eventually("the clone is dropped", func() error {
		_, err := l.conn(source).Exec(l.Context(), `select pg_drop_replication_slot('`+clone+`')`)
		var pg *pgconn.PgError
		if errors.As(err, &pg) && pg.Code == "42704" { // undefined_object
			return nil
		}
		return err
	})
}

// done releases the gap's slots and checks everything that a recovery promises.
func (l *lab) done(g gap, what string) {
	l.Helper()
	l.drop(g.Clone)
	for _, flushed := range []bool{false, true} {
		if got := l.progress(laggard, flushed); got != g.Watermark {
			l.Errorf("%s: progress (flushed %t) is %s, want %s", what, flushed, got, g.Watermark)
		}
	}
	if diff := cmp.Diff(l.committed(source, g), l.committed(laggard, g)); diff != "" {
		l.Errorf("%s: transactions on the source (-) and on the laggard (+):\n%s", what, diff)
	}
	if got := l.messages(laggard, ownSlot, "none"); len(got) != 0 {
		l.Errorf("%s: the mesh would forward %d messages", what, len(got))
	}
	l.same(g, what)
	l.clean(what)
	if l.Failed() {
		l.FailNow()
	}
}

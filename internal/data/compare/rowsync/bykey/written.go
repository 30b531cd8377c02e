package bykey

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/db"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// Writes reads from a node's log which rows its own transactions write, soon after they are committed. The server
// need not keep the log for it. It is safe for concurrent use.
type Writes struct {
	*Pending

	node   string
	stream *wal.Stream
	// conn reads the definitions of tables.
	conn *pgconn.PgConn
	// foreign reports whether another node has written what this one has applied under an origin.
	// What Healer has repaired was compared then. Without it everything counts.
	foreign func(origin string) bool
	// seen is nil unless somebody wants the changes of all nodes.
	seen   func(Logged)
	cancel context.CancelFunc
	done   chan struct{}

	// Only the reading goroutine uses these.
	catalog *wal.Catalog
	tables  map[uint32]*writtenFrom
	key     []byte
	// backlog is where the log ended after the last rest.
	backlog topology.LSN

	mu sync.Mutex
	// passed is the position of the log up to which every commit was read, err why no more is. moved
	// is closed when either changes in a way that may end an Await; it is nil if none waits.
	passed topology.LSN
	err    error
	moved  chan struct{}
	// nearest is the least position that those who wait for moved await.
	nearest topology.LSN
	// wanted is the furthest position that was awaited; hurry tells the reading goroutine of a new one.
	wanted topology.LSN
	hurry  chan struct{}
}

const (
	// restFor is how long commits are left to gather while nobody waits for them. The server sends each message by
	// itself, and to pass them on one by one costs more than to decode them.
	restFor = 2 * time.Second
	// near is the round trip up to which a narrow stream is fast enough.
	near = 5 * time.Millisecond
)

// Logged is a change of a row in a node's log, whoever has made it.
type Logged struct {
	Table      topology.TableName
	KeyColumns []string
	// Key is encoded, and valid only during the call.
	Key []byte
	// Kind is MsgDelete for the old key of a row that has got another one, and MsgInsert for the new one.
	Kind wal.MsgKind
	Tx   wal.Transaction
}

// OpenWrites reads what the node writes after a position of its log. It uses a temporary copy of the
// slot in opts, and so begins where that slot is if it is further on: the position is returned. Unless there is
// an error, the session sql belongs to the Writes. At most limit rows are kept. Without
// foreign, it keeps what the node applies of others and what Healer repairs, too.
func OpenWrites(
	ctx context.Context, replication wal.Connect, sql *pgconn.PgConn, from topology.LSN, opts wal.StreamOptions, limit int, foreign func(origin string) bool,
) (_ *Writes, begins topology.LSN, err error) {
	return openWrites(ctx, sql, opts.Node, limit, foreign, nil, func(passed func(topology.LSN)) (*wal.Stream, topology.LSN, error) {
		return wal.Follow(ctx, replication, from, opts, passed)
	})
}

// GatherWrites is OpenWrites for a caller that awaits the log from time to time, which costs the server much less. seen gets
// the changes of all nodes.
func GatherWrites(
	ctx context.Context, replication wal.Connect, sql *pgconn.PgConn, from topology.LSN, opts wal.StreamOptions, limit int, foreign func(origin string) bool, seen func(Logged),
) (_ *Writes, begins topology.LSN, err error) {
	return openWrites(ctx, sql, opts.Node, limit, foreign, seen, func(passed func(topology.LSN)) (*wal.Stream, topology.LSN, error) {
		return wal.Gather(ctx, replication, from, opts, passed)
	})
}

func openWrites(
	ctx context.Context, sql *pgconn.PgConn, node string, limit int, foreign func(string) bool, seen func(Logged),
	open func(passed func(topology.LSN)) (*wal.Stream, topology.LSN, error),
) (_ *Writes, begins topology.LSN, err error) {
	if err := db.Configure(ctx, sql, db.TextSettings()); err != nil {
		return nil, 0, err
	}
	w := &Writes{
		Pending: NewPending(limit), node: node, conn: sql, foreign: foreign, seen: seen, done: make(chan struct{}),
		tables: map[uint32]*writtenFrom{}, hurry: make(chan struct{}, 1),
	}
	if w.stream, begins, err = open(w.pass); err != nil {
		return nil, 0, err
	}
	run, cancel := context.WithCancel(context.WithoutCancel(ctx))
	w.catalog, w.cancel = wal.NewCatalog(w.stream, sql), cancel
	go w.read(run)
	return w, begins, nil
}

// Close ends both connections.
func (w *Writes) Close(ctx context.Context) error {
	w.cancel()
	<-w.done
	return errors.Join(w.stream.Close(ctx), w.conn.Close(ctx))
}

// read reads until ctx ends or the stream breaks.
func (w *Writes) read(ctx context.Context) {
	defer close(w.done)
	for c, err := range wal.NewReader(w.stream).Changes(ctx) {
		if err == nil {
			err = w.take(ctx, c)
		}
		if err == nil && c.Kind == wal.MsgCommit && c.Tx.EndLSN > w.backlog && wal.Streams(w.stream) {
			err = w.rest(ctx)
		}
		if err != nil {
			w.change(func() { w.err = err })
			// A server that is shut down would wait for a reader that reads no more.
			_ = w.stream.Close(context.WithoutCancel(ctx))
			return
		}
	}
}

// rest waits for more commits, unless somebody waits for them. What has gathered is then read without a rest.
func (w *Writes) rest(ctx context.Context) error {
	over := time.After(restFor)
	for !w.awaited() {
		select {
		case <-w.hurry:
		case <-ctx.Done():
			return ctx.Err()
		case <-over:
			return w.measureBacklog(ctx)
		}
	}
	return nil
}

// measureBacklog notes where the log ends now.
func (w *Writes) measureBacklog(ctx context.Context) error {
	asked := time.Now()
	got, err := db.Query(ctx, w.conn, `SELECT pg_catalog.pg_current_wal_flush_lsn()`)
	if err != nil {
		return fmt.Errorf("the end of the log of %s: %w", w.node, err)
	}
	if time.Since(asked) < near {
		w.stream.Narrow()
	}
	w.backlog, err = topology.ParseLSN(string(got[0][0]))
	return err
}

func (w *Writes) awaited() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.wanted > w.passed
}

// change changes what Await waits for.
func (w *Writes) change(how func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if how(); w.moved != nil && (w.passed >= w.nearest || w.err != nil) {
		close(w.moved)
		w.moved = nil
	}
}

func (w *Writes) pass(at topology.LSN) {
	w.change(func() { w.passed = max(w.passed, at) })
}

// Await waits until every transaction was read that was committed before a position of the log.
func (w *Writes) Await(ctx context.Context, until topology.LSN) error {
	w.mu.Lock()
	w.wanted = max(w.wanted, until)
	w.mu.Unlock()
	wal.Fetch(w.stream)
	select {
	case w.hurry <- struct{}{}:
	default:
	}
	for {
		passed, moved, err := w.watch(until)
		switch {
		case passed >= until || err != nil:
			return err
		case ctx.Err() != nil:
			return fmt.Errorf("the log was read up to %s of %s: %w", passed, until, context.Cause(ctx))
		}
		select {
		case <-moved:
		case <-ctx.Done():
		}
	}
}

// watch returns how far the log was read, and a channel that is closed at the latest when that reaches until.
func (w *Writes) watch(until topology.LSN) (passed topology.LSN, moved <-chan struct{}, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.moved == nil {
		w.moved, w.nearest = make(chan struct{}), until
	}
	w.nearest = min(w.nearest, until)
	return w.passed, w.moved, w.err
}

// Err is why nothing more is read; nil while the log is read.
func (w *Writes) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

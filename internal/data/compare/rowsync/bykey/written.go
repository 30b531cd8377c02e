package bykey

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/concurrent/beat"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/topology"
)

// Writes follows a node's WAL to learn which rows the node's own transactions write, soon after they commit. The server need
// not retain WAL for it. It is safe for concurrent use.
type Writes struct {
	*Pending

	node   string
	stream *wal.Stream
	// conn reads the definitions of tables.
	conn *pgconn.PgConn
	// foreign reports whether a replication origin belongs to another node. Changes from such origins are ignored, and so are
	// Healer's repairs, which were compared when they were made. If foreign is nil, all changes count.
	foreign func(origin string) bool
	// seen, if set, is called with the changes from all origins.
	seen   func(Logged)
	cancel context.CancelFunc
	done   chan struct{}

	// Only the reading goroutine uses these.
	catalog *wal.Catalog
	tables  map[uint32]*writtenFrom
	key     []byte
	// backlog is where the WAL ended after the last pause in reading; see rest.
	backlog topology.LSN

	mu sync.Mutex
	// passed is the LSN up to which every commit has been read, and err is why reading has stopped. moved is closed when
	// either changes in a way that may end an Await. It is nil if nobody is waiting.
	passed topology.LSN
	err    error
	moved  chan struct{}
	// nearest is the lowest LSN that anyone who waits on moved is waiting for.
	nearest topology.LSN
	// wanted is the highest LSN passed to Await so far. hurry wakes the reading goroutine when it rises.
	wanted topology.LSN
	hurry  chan struct{}
}

const (
	// restFor is how long commits are left to accumulate while nobody is waiting for them. The server sends each message
	// separately, and receiving them one by one costs more than decoding them.
	restFor = 2 * time.Second
	// near is the longest round trip at which a narrowed stream is fast enough; see wal.Stream.Narrow.
	near = 5 * time.Millisecond
)

// Logged is a change to a row in a node's WAL, from any origin.
type Logged struct {
	Table      topology.TableName
	KeyColumns []string
	// Key is encoded, and valid only during the call.
	Key []byte
	// If an UPDATE changes the key, Kind is MsgDelete for the old key and MsgInsert for the new one.
	Kind wal.MsgKind
	Tx   wal.Transaction
}

// OpenWrites starts to follow the node's writes after the LSN from. It uses a temporary copy of the slot in opts, so it starts at
// that slot's confirmed_flush_lsn if that is later, and returns the LSN at which it starts. On success the Writes owns the
// session sql. At most limit rows are kept. If foreign is nil, replicated changes and Healer's repairs are kept too.
func OpenWrites(
	ctx context.Context, replication wal.Connect, sql *pgconn.PgConn, from topology.LSN, opts wal.StreamOptions, limit int, foreign func(origin string) bool,
) (_ *Writes, begins topology.LSN, err error) {
	return openWrites(ctx, sql, opts.Node, limit, foreign, nil, func(passed func(topology.LSN)) (*wal.Stream, topology.LSN, error) {
		return wal.Follow(ctx, replication, from, opts, passed)
	})
}

// GatherWrites is like OpenWrites, for a caller that only calls Await from time to time. It fetches the WAL in batches (see
// wal.Gather), which costs the server much less. seen is called with the changes from all origins.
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
	w.stream, begins, err = open(w.pass)
	if err != nil {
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
			// Close the stream: a server that is shutting down would wait for a reader that has stopped reading.
			_ = w.stream.Close(context.WithoutCancel(ctx))
			return
		}
	}
}

// rest pauses so that commits accumulate, unless somebody is waiting for them. The accumulated commits are then read without a
// pause.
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

// measureBacklog records where the WAL ends now.
func (w *Writes) measureBacklog(ctx context.Context) error {
	asked := time.Now()
	got, err := db.Query(ctx, w.conn, `SELECT pg_catalog.pg_current_wal_flush_lsn()`)
	if err != nil {
		return fmt.Errorf("cannot read the current WAL position of %s: %w", w.node, err)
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

// change runs how under the lock, and wakes the callers of Await if they may be done.
func (w *Writes) change(how func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	how()
	if w.moved != nil && (w.passed >= w.nearest || w.err != nil) {
		close(w.moved)
		w.moved = nil
	}
}

func (w *Writes) pass(at topology.LSN) {
	w.change(func() { w.passed = max(w.passed, at) })
}

// Await waits until every transaction that committed before the LSN until has been read.
func (w *Writes) Await(ctx context.Context, until topology.LSN) error {
	w.mu.Lock()
	w.wanted = max(w.wanted, until)
	w.mu.Unlock()
	wal.Fetch(w.stream)
	beat.Signal(w.hurry)
	for {
		passed, moved, err := w.watch(until)
		switch {
		case passed >= until || err != nil:
			return err
		case ctx.Err() != nil:
			return fmt.Errorf("gave up waiting for logical decoding on %s, which has reached LSN %s but has to reach %s: %w", w.node, passed, until, context.Cause(ctx))
		}
		select {
		case <-moved:
		case <-ctx.Done():
		}
	}
}

// watch returns how far the WAL has been read, and a channel that is closed no later than when reading reaches until.
func (w *Writes) watch(until topology.LSN) (passed topology.LSN, moved <-chan struct{}, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.moved == nil {
		w.moved, w.nearest = make(chan struct{}), until
	}
	w.nearest = min(w.nearest, until)
	return w.passed, w.moved, w.err
}

// Err returns why reading has stopped, or nil while it continues.
func (w *Writes) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

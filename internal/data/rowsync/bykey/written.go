package bykey

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/db"
	"healer/internal/data/wal"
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
	cancel  context.CancelFunc
	done    chan struct{}

	// Only the reading goroutine uses these.
	catalog *wal.Catalog
	tables  wal.PerRelation[writtenFrom]
	// backlog is where the log ended after the last rest.
	backlog topology.LSN

	mu sync.Mutex
	// passed is the position of the log up to which every commit was read, err why no more is. moved
	// is closed when either changes.
	passed topology.LSN
	err    error
	moved  chan struct{}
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

// writtenFrom is a table of the stream; its binding is nil if no key identifies its rows.
type writtenFrom struct {
	name topology.TableName
	b    *wal.Binding
}

// OpenWrites reads what the node writes after a position of its log. It uses a temporary copy of the
// slot in opts, and so begins where that slot is if it is further on: the position is returned. Unless there is
// an error, the session sql belongs to the Writes. At most limit rows are kept. Without
// foreign, it keeps what the node applies of others and what Healer repairs, too.
func OpenWrites(
	ctx context.Context, replication wal.Connect, sql *pgconn.PgConn, from topology.LSN, opts wal.StreamOptions, limit int, foreign func(origin string) bool,
) (_ *Writes, begins topology.LSN, err error) {
	if err := db.Configure(ctx, sql, db.TextSettings()); err != nil {
		return nil, 0, err
	}
	w := &Writes{
		Pending: NewPending(limit), node: opts.Node, conn: sql, foreign: foreign, done: make(chan struct{}),
		moved: make(chan struct{}), hurry: make(chan struct{}, 1),
	}
	if w.stream, begins, err = wal.Follow(ctx, replication, from, opts, w.pass); err != nil {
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
		if err == nil && c.Kind == wal.MsgCommit && c.Tx.EndLSN > w.backlog {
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
	how()
	close(w.moved)
	w.moved = make(chan struct{})
}

func (w *Writes) pass(at topology.LSN) {
	w.change(func() { w.passed = max(w.passed, at) })
}

// Await waits until every transaction was read that was committed before a position of the log.
func (w *Writes) Await(ctx context.Context, until topology.LSN) error {
	w.mu.Lock()
	w.wanted = max(w.wanted, until)
	w.mu.Unlock()
	select {
	case w.hurry <- struct{}{}:
	default:
	}
	for {
		w.mu.Lock()
		passed, err, moved := w.passed, w.err, w.moved
		w.mu.Unlock()
		if passed >= until || err != nil {
			return err
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return fmt.Errorf("the log was read up to %s of %s: %w", passed, until, context.Cause(ctx))
		}
	}
}

// Err is why nothing more is read; nil while the log is read.
func (w *Writes) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

func (w *Writes) take(ctx context.Context, c *wal.Change) error {
	origin := c.Tx.Origin
	applied := w.foreign != nil && origin != ""
	switch {
	case c.Kind == wal.MsgCommit:
		w.pass(c.Tx.EndLSN) // transactions come in the order of their commits
	case c.Kind == wal.MsgBegin, applied && (w.foreign(origin) || strings.HasPrefix(origin, db.RepairPrefix)):
	case c.Kind == wal.MsgTruncate:
		for _, rel := range c.Truncated { // the log does not say which rows are gone
			from, err := w.bind(ctx, rel)
			if err != nil {
				return err
			}
			w.Unknown(from.name, "it was truncated")
		}
	default:
		from, err := w.bind(ctx, c.Rel)
		if err != nil || from.b == nil {
			return err
		}
		for _, row := range []wal.Tuple{c.Old, c.New} {
			if key, whole := from.b.KeyOf(row); whole {
				w.Note(from.name, from.b.KeyColumns(), key, Wrote{Updated: c.Kind == wal.MsgUpdate, Unsent: applied})
			}
		}
	}
	return nil
}

// bind finds the table of a relation, and its key.
func (w *Writes) bind(ctx context.Context, rel *wal.Relation) (*writtenFrom, error) {
	from, known := w.tables.Of(rel)
	if known {
		return from, nil
	}
	now, b, err := w.catalog.Bind(ctx, rel)
	if err != nil {
		return nil, err
	}
	if from.name = now.Rel.Table; now.Unclear != nil {
		w.Unknown(from.name, "its columns were altered")
	}
	if b == nil {
		return from, nil
	}
	if b.Key != nil {
		from.b = b
	} else if len(b.Tab.Keys) > 0 { // the log is older than the key
		w.Unknown(from.name, "its key was altered")
	}
	w.hasKey(from.name, len(b.Tab.Keys) > 0)
	return from, nil
}

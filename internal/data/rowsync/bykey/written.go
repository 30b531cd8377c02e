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
	"healer/internal/data/schema"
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

	// Only the reading goroutine uses these. theirs is set while a transaction of another node is read,
	// unsent while one is that was written under an origin of nobody.
	rels   map[uint32]*wal.Relation
	bound  map[uint32]*writtenFrom
	theirs bool
	unsent bool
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
// slot in opts, and so begins where that slot is if it is further on: the position is returned. Both
// connections belong to the Writes: one for OpenStream, and one for SQL. At most limit rows are kept. Without
// foreign, it keeps what the node applies of others and what Healer repairs, too.
func OpenWrites(
	ctx context.Context, replication, sql *pgconn.PgConn, from topology.LSN, opts wal.StreamOptions, limit int, foreign func(origin string) bool,
) (_ *Writes, begins topology.LSN, err error) {
	if err := db.Configure(ctx, sql, db.TextSettings()); err != nil {
		return nil, 0, err
	}
	w := &Writes{
		Pending: NewPending(limit), node: opts.Node, conn: sql, foreign: foreign, done: make(chan struct{}),
		rels: map[uint32]*wal.Relation{}, bound: map[uint32]*writtenFrom{},
		moved: make(chan struct{}), hurry: make(chan struct{}, 1),
	}
	if w.stream, err = wal.Follow(ctx, replication, from, opts, w.pass); err != nil {
		return nil, 0, err
	}
	// The copy's position was that of the slot, until something was confirmed.
	got, err := db.Query(ctx, sql, `SELECT confirmed_flush_lsn FROM pg_catalog.pg_replication_slots WHERE slot_name = $1`, []byte(w.stream.Slot()))
	if err == nil && len(got) == 1 {
		begins, err = topology.ParseLSN(string(got[0][0]))
	}
	if err != nil {
		return nil, 0, errors.Join(fmt.Errorf("the position of slot %s: %w", opts.Slot, err), w.stream.Close(ctx))
	}
	begins = max(begins, from)
	run, cancel := context.WithCancel(context.WithoutCancel(ctx))
	w.cancel = cancel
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
	for {
		m, err := w.stream.Next(ctx)
		if err == nil {
			err = w.take(ctx, m)
		}
		if err == nil && m.Kind == wal.MsgCommit && m.LSN > w.backlog {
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

func (w *Writes) take(ctx context.Context, m wal.Message) error {
	switch m.Kind {
	case wal.MsgBegin:
		w.theirs, w.unsent = false, false
	case wal.MsgOrigin:
		w.theirs = w.foreign != nil && (w.foreign(m.Origin) || strings.HasPrefix(m.Origin, db.RepairPrefix))
		w.unsent = w.foreign != nil && !w.theirs && m.Origin != ""
	case wal.MsgRelation:
		w.rels[m.Rel.ID] = m.Rel
		delete(w.bound, m.Rel.ID)
	case wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete:
		if w.theirs {
			return nil
		}
		from, err := w.bind(ctx, m.RelID)
		if err != nil || from.b == nil {
			return err
		}
		for _, row := range []wal.Tuple{m.Old, m.New} {
			if key, whole := from.b.KeyOf(row); whole {
				w.Note(from.name, from.b.KeyColumns(), key, Wrote{Updated: m.Kind == wal.MsgUpdate, Unsent: w.unsent})
			}
		}
	case wal.MsgTruncate:
		if w.theirs {
			return nil
		}
		for _, id := range m.RelIDs { // the log does not say which rows are gone
			from, err := w.bind(ctx, id)
			if err != nil {
				return err
			}
			w.Unknown(from.name, "it was truncated")
		}
	case wal.MsgCommit:
		w.pass(m.LSN) // transactions come in the order of their commits
	case wal.MsgType, wal.MsgMessage:
	}
	return nil
}

// bind finds the table of a relation, and its key.
func (w *Writes) bind(ctx context.Context, id uint32) (*writtenFrom, error) {
	if from, known := w.bound[id]; known {
		return from, nil
	}
	rel := w.rels[id]
	if rel == nil {
		return nil, w.stream.Malformed(fmt.Errorf("a change of relation %d, which was not described", id))
	}
	now, err := wal.NewCatalog(w.stream, w.conn).Present(ctx, rel)
	if err != nil {
		return nil, err
	}
	from := &writtenFrom{name: now.Rel.Table}
	if now.Unclear != nil {
		w.Unknown(from.name, "its columns were altered")
	} else if !now.Dropped {
		tab, err := schema.ReadTable(ctx, w.conn, from.name)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", w.node, err)
		}
		if tab != nil {
			b := &wal.Binding{Rel: now.Rel, Tab: tab}
			switch found := b.ChooseKey(); {
			case found:
				from.b = b
			case len(tab.Keys) > 0: // the log is older than the key
				w.Unknown(from.name, "its key was altered")
			}
			w.hasKey(from.name, len(tab.Keys) > 0)
		}
	}
	w.bound[id] = from
	return from, nil
}

package wal

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"healer/internal/codes"
	"healer/internal/concurrent/beat"
	"healer/internal/sql/db"
	"healer/topology"
)

const (
	// confirmSilence is how long the server waits for a receiver that has stopped answering.
	confirmSilence = 10 * time.Second
	// streamFrom is the size from which the server sends a transaction while it runs, so that little is left for its commit.
	streamFrom = "2MB"
	// A packet for each row would take most of a walsender's time. So a nearby server gets a window of nearBytes, and the reader lets
	// the rows of a large transaction pile up behind it for blockPause.
	nearBytes, blockPause = 64 << 10, 20 * time.Millisecond
	// unstoredBytes is how far reading may get ahead of the Sink.
	unstoredBytes = 4 * chunkBytes
)

// These messages of protocol 2 surround the changes of a transaction that is still running, and end it.
const msgStreamStart, msgStreamStop, msgStreamCommit, msgStreamAbort MsgKind = 'S', 'E', 'c', 'A'

// Sink stores messages of pgoutput's protocol 2. Before a commit, it gets the abort of each subtransaction whose
// changes were rolled back.
type Sink interface {
	Append(message []byte) error
	// Flush returns once every commit that was appended is durable.
	Flush() error
}

// Confirm streams the source's own transactions from a slot into the sink, and reports them as flushed when they are. Unlike a
// Stream, it is a synchronous standby if the server lists the connection's application_name. It returns an error when ctx or the
// connection ends, and confirms nothing after that. Of the options it uses Node, Slot and Publications. near says that a round trip
// takes a millisecond at most. source must reach the same server as conn.
func Confirm(ctx context.Context, conn *pgconn.PgConn, source Server, opts StreamOptions, near bool, sink Sink) error {
	opts.silence, opts.confirms = confirmSilence, true
	w := &walsender{opts: opts, conn: conn}
	if err := w.prepare(ctx); err != nil {
		return fmt.Errorf("cannot prepare to stream from replication slot %s on %s: %w", opts.Slot, opts.Node, err)
	}
	if err := w.stream(ctx, 0); err != nil {
		return err
	}
	if near {
		narrow(conn, nearBytes)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	context.AfterFunc(ctx, func() { _ = conn.Conn().SetDeadline(time.Now()) })
	c := &confirmer{
		conn: conn, due: make(chan struct{}, 1), taken: make(chan struct{}, 1),
		blocks:    blocks{migrated: w.confirmed, open: map[uint32]unfinished{}},
		rollbacks: rollbacks{source: source, sender: conn.PID(), slot: opts.Slot, open: map[uint32]authors{}},
	}
	var reading sync.WaitGroup
	reading.Go(func() { cancel(c.read(ctx)) })
	cancel(c.store(ctx, sink))
	reading.Wait()
	return fmt.Errorf("the replication stream from %s failed: %w", opts.Node, context.Cause(ctx))
}

// Vouch reports a server's WAL as flushed up to an LSN, without storing any of it, until ctx ends. The caller must know that no
// commit which needs a copy is waiting before that LSN. The connection is as for OpenStream, but may be to any database.
func Vouch(ctx context.Context, conn *pgconn.PgConn, standby string, lsn topology.LSN) error {
	if err := conn.Exec(ctx, "SET application_name = "+db.QuoteLiteral(standby)).Close(); err != nil {
		return err
	}
	conn.Frontend().SendQuery(&pgproto3.Query{String: "START_REPLICATION PHYSICAL " + lsn.String()}) // pglogrepl would name a slot
	err := conn.Frontend().Flush()
	// A status counts only once the walsender has caught up. Each asks for a keepalive, which brings the next one.
	for err == nil {
		var msg pgproto3.BackendMessage
		msg, err = conn.ReceiveMessage(ctx)
		switch msg := msg.(type) {
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(msg)
		case *pgproto3.CopyBothResponse, *pgproto3.CopyData:
			awaitMore(ctx, conn, 1, readPause)
			err = sendStatus(conn, lsn, lsn, true)
		}
	}
	return err
}

// confirmer reads in one goroutine and stores in another, so all commits that arrive during a flush share the next one.
type confirmer struct {
	conn *pgconn.PgConn
	// A signal on due asks for the waiting messages to be stored, and one on taken says that this has begun.
	due, taken chan struct{}
	// blocks belongs to the goroutine that reads, and rollbacks to the one that stores.
	blocks    blocks
	rollbacks rollbacks

	mu      sync.Mutex
	waiting chunk
	// unanswered counts the requests for a keepalive since the last message.
	unanswered atomic.Int64
}

func (c *confirmer) read(ctx context.Context) error {
	sincePause := 0
	for ctx.Err() == nil {
		message, passed, err := c.receive()
		if err != nil {
			return err
		}
		c.unanswered.Store(0)
		if passed != 0 {
			c.blocks.pass(passed)
		}
		c.collect(ctx, message, passed)
		sincePause += len(message)
		if c.conn.Frontend().ReadBufferLen() == 0 {
			if c.blocks.current != 0 { // no commit comes before the end of a block
				awaitMore(ctx, c.conn, sincePause, blockPause)
			}
			sincePause = 0
		}
	}
	return ctx.Err()
}

// receive returns the next message, if it is pgoutput's, and an LSN if all commits before that have now been sent.
func (c *confirmer) receive() (message []byte, passed topology.LSN, _ error) {
	msg, err := c.conn.ReceiveMessage(context.Background()) // see receiver.run
	switch msg := msg.(type) {
	case *pgproto3.ErrorResponse:
		return nil, 0, pgconn.ErrorResponseToPgError(msg)
	case *pgproto3.CopyDone, *pgproto3.CommandComplete:
		return nil, 0, io.ErrUnexpectedEOF
	case *pgproto3.CopyData:
		return c.parseCopyData(msg.Data)
	}
	return nil, 0, err
}

func (c *confirmer) parseCopyData(b []byte) (message []byte, passed topology.LSN, _ error) {
	if len(b) == 0 {
		return nil, 0, nil
	}
	if b[0] == pglogrepl.PrimaryKeepaliveMessageByteID {
		k, err := pglogrepl.ParsePrimaryKeepaliveMessage(b[1:])
		return nil, topology.LSN(k.ServerWALEnd), err
	}
	x, err := pglogrepl.ParseXLogData(b[1:])
	if err != nil || len(x.WALData) == 0 {
		return nil, 0, err
	}
	if kind := MsgKind(x.WALData[0]); kind == MsgCommit || kind == msgStreamCommit {
		passed = topology.LSN(x.WALStart) // the end of the commit record (commit_cb_wrapper in logical.c)
	}
	return x.WALData, passed, c.blocks.follow(x.WALData, topology.LSN(x.WALStart))
}

func (c *confirmer) collect(ctx context.Context, message []byte, passed topology.LSN) {
	c.mu.Lock()
	if len(message) > 0 {
		c.waiting.data = append(c.waiting.data, message...)
		c.waiting.ends = append(c.waiting.ends, len(c.waiting.data))
	}
	news, size := passed > c.waiting.passed, len(c.waiting.data)
	c.waiting.passed = max(c.waiting.passed, passed)
	c.mu.Unlock()
	if news || size >= chunkBytes {
		beat.Signal(c.due)
	}
	if size >= unstoredBytes {
		select {
		case <-c.taken:
		case <-ctx.Done():
		}
	}
}

// take returns the waiting messages, and reuses the memory of those that were taken before.
func (c *confirmer) take(before chunk) (now chunk) {
	if cap(before.data) > 2*unstoredBytes {
		before = chunk{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	now, c.waiting = c.waiting, chunk{data: before.data[:0], ends: before.ends[:0], passed: c.waiting.passed}
	beat.Signal(c.taken)
	return now
}

// store also answers when nothing arrives, which keeps the connection alive and shows if it has broken.
func (c *confirmer) store(ctx context.Context, sink Sink) error {
	tick := time.NewTicker(keepaliveAfter)
	defer tick.Stop()
	for batch := (chunk{}); ; {
		ask := false
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-c.due:
		case <-tick.C:
			ask = true
			c.unanswered.Add(1)
		}
		if c.unanswered.Load() > int64(silenceTimeout/keepaliveAfter) {
			return codes.New("source_silent").Transient().Errorf("the server has sent nothing for %s", silenceTimeout)
		}
		batch = c.take(batch)
		if err := c.rollbacks.pass(ctx, batch, sink); err != nil {
			return err
		}
		if err := sink.Flush(); err != nil {
			return err
		}
		if err := sendStatus(c.conn, batch.passed, batch.passed, ask); err != nil {
			return err
		}
	}
}

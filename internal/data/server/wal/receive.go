package wal

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"healer/internal/codes"
	"healer/internal/concurrent/beat"
	"healer/internal/sql/keyset"
	"healer/topology"
)

const (
	// After reading fewer than minRead bytes, the receiver sleeps for readPause so that more data can accumulate.
	minRead   = 128 << 10
	readPause = 3 * time.Millisecond
	// checkEvery is how many messages are read between two checks of the clock.
	checkEvery = 256
)

// narrowBytes is the size of the socket's receive buffer after Narrow.
const narrowBytes = 32 << 10

// Narrow shrinks the socket's receive buffer. While the stream is not being read, messages then accumulate in the server's
// socket instead of crossing the network in one packet each. This limits the throughput to narrowBytes per round trip.
func (s *Stream) Narrow() { narrow(s.conn, narrowBytes) }

func narrow(to *pgconn.PgConn, bytes int) {
	conn := to.Conn()
	if secured, ok := conn.(*tls.Conn); ok {
		conn = secured.NetConn()
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetReadBuffer(bytes) // only an optimization
	}
}

// receive moves messages from the connection to the channel until the stream ends.
func (w *walsender) receive(ctx context.Context) {
	defer close(w.done)
	r := &receiver{from: w}
	err := r.run(ctx)
	r.out.err = err
	select {
	case w.chunks <- r.out:
	case <-ctx.Done():
	}
}

// receiver is the state of the reading goroutine.
type receiver struct {
	from     *walsender
	out      chunk
	received topology.LSN
	// lastMessage is roughly when the last message arrived, and gotMessage is set if another has arrived since. deadline is the
	// current read deadline.
	lastMessage, deadline time.Time
	gotMessage            bool
	// lastStatus is when the server was last sent a status update.
	lastStatus time.Time
	// taken is how many bytes were read without a pause.
	taken int
	// buffered is how much of a message had arrived at the last read timeout. A large message may take long, so
	// growth counts as activity.
	buffered int
}

// run reads until the stream is closed or broken.
func (r *receiver) run(ctx context.Context) error {
	if r.from.opts.gathering != nil {
		if err := r.gather(ctx); err != nil {
			return err
		}
	}
	conn := r.from.conn
	r.lastMessage, r.lastStatus = time.Now(), time.Now()
	// Reading with a context would start a goroutine for each message. It is cheaper to expire the read deadline when ctx ends.
	stop := context.AfterFunc(ctx, func() { _ = conn.Conn().SetReadDeadline(time.Now()) })
	defer stop()
	for n := 0; ; n++ {
		if conn.Frontend().ReadBufferLen() == 0 {
			if err := r.beforeRead(ctx); err != nil {
				return err
			}
		}
		if n%checkEvery == 0 {
			r.noteMessage()
			r.extendDeadline()
		}
		msg, err := conn.ReceiveMessage(context.Background())
		if err != nil {
			if ctx.Err() == nil && pgconn.Timeout(err) {
				if err := r.requestKeepalive(); err != nil {
					return err
				}
				continue
			}
			return r.failed(err)
		}
		r.gotMessage = true
		if err := r.handle(ctx, msg); err != nil {
			return err
		}
	}
}

// awaitMore pauses after a small read, until more has arrived. The server writes one message at a time, and a system call for each
// would dominate the cost. Pausing does not help with TLS, where a read returns one record, and so one message, however many have
// arrived.
func awaitMore(ctx context.Context, conn *pgconn.PgConn, taken int, pause time.Duration) {
	if _, secured := conn.Conn().(*tls.Conn); secured || taken == 0 || taken >= minRead {
		return
	}
	beat.Sleep(ctx, pause)
}

// beforeRead is called when the read buffer is empty, and passes the collected messages to the consumer.
func (r *receiver) beforeRead(ctx context.Context) error {
	if len(r.out.ends) > 0 && len(r.from.chunks) == 0 {
		if err := r.handOver(ctx); err != nil {
			return err
		}
	}
	awaitMore(ctx, r.from.conn, r.taken, readPause)
	r.taken = 0
	r.noteMessage()
	r.extendDeadline()
	return ctx.Err()
}

// noteMessage updates lastMessage if a message has come.
func (r *receiver) noteMessage() {
	if r.gotMessage {
		r.lastMessage, r.gotMessage = time.Now(), false
	}
}

// extendDeadline moves the read deadline to 1.5 times keepaliveAfter from now. It does nothing while the deadline is more than
// keepaliveAfter away, so that it is not set for every message.
func (r *receiver) extendDeadline() {
	now := time.Now()
	if r.deadline.Sub(now) > keepaliveAfter {
		return
	}
	r.deadline = now.Add(keepaliveAfter + keepaliveAfter/2)
	_ = r.from.conn.Conn().SetReadDeadline(r.deadline)
}

// requestKeepalive requests a keepalive from a server that has been silent, and fails
// when it has been silent for too long.
func (r *receiver) requestKeepalive() error {
	buffered := r.from.conn.Frontend().ReadBufferLen()
	r.gotMessage, r.buffered = r.gotMessage || buffered > r.buffered, buffered
	r.noteMessage()
	if silent := time.Since(r.lastMessage); silent > r.from.opts.silence {
		return codes.New("source_silent").On(r.from.opts.Node).Transient().
			Errorf("the replication connection is given up, because PostgreSQL has sent nothing for %s: "+
				"check the server and the network", silent.Round(time.Second))
	}
	r.deadline = time.Time{}
	r.extendDeadline()
	return r.status(true)
}

// handle processes one message of the replication protocol.
func (r *receiver) handle(ctx context.Context, msg pgproto3.BackendMessage) error {
	switch msg := msg.(type) {
	case *pgproto3.CopyData:
		if err := r.copyData(ctx, msg.Data); err != nil {
			return r.failed(err)
		}
		return nil
	case *pgproto3.ErrorResponse:
		return r.failed(pgconn.ErrorResponseToPgError(msg))
	case *pgproto3.CopyDone:
		return r.failed(io.ErrUnexpectedEOF)
	default: // notices, parameter changes
		return nil
	}
}

func (r *receiver) copyData(ctx context.Context, b []byte) error {
	if len(b) == 0 {
		return nil
	}
	switch b[0] {
	case pglogrepl.PrimaryKeepaliveMessageByteID:
		k, err := pglogrepl.ParsePrimaryKeepaliveMessage(b[1:])
		if err != nil {
			return err
		}
		// The server has decoded and sent everything up to this LSN.
		r.received = max(r.received, topology.LSN(k.ServerWALEnd))
		r.out.passed = topology.LSN(k.ServerWALEnd)
		if k.ReplyRequested {
			if err := r.status(false); err != nil {
				return err
			}
		}
		return r.handOver(ctx)
	case pglogrepl.XLogDataByteID:
		x, err := pglogrepl.ParseXLogData(b[1:])
		if err != nil {
			return err
		}
		r.taken += len(b)
		r.received = max(r.received, topology.LSN(x.WALStart))
		return r.take(ctx, x.WALData)
	}
	return nil
}

// take adds a message of the stream, translated to pgoutput.
func (r *receiver) take(ctx context.Context, data []byte) error {
	format := r.from.opts.Format
	if format == nil {
		return r.add(ctx, data)
	}
	var adding error
	err := format.Translate(data, func(b []byte) error {
		adding = r.add(ctx, b)
		return adding
	})
	if err != nil && adding == nil {
		return malformed(r.from.opts.Node, err)
	}
	return err
}

// add copies a message into the chunk and hands it over when it is full.
func (r *receiver) add(ctx context.Context, data []byte) error {
	r.out.data = append(r.out.data, data...)
	r.out.ends = append(r.out.ends, len(r.out.data))
	if !r.out.full() {
		return nil
	}
	return r.handOver(ctx)
}

// handOver passes the chunk to the consumer, and sends status updates to the server while it waits: the target may block the
// consumer for longer than wal_sender_timeout. It also sends them regularly when no single wait is long, because the server's
// request for one may be queued behind minutes of changes.
func (r *receiver) handOver(ctx context.Context) error {
	if time.Since(r.lastStatus) > keepaliveAfter {
		if err := r.status(false); err != nil {
			return err
		}
	}
	select {
	case r.from.chunks <- r.out:
		r.newChunk()
		return nil
	default:
	}
	tick := time.NewTimer(keepaliveAfter)
	defer tick.Stop()
	for {
		select {
		case r.from.chunks <- r.out:
			r.newChunk()
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
			if err := r.status(false); err != nil {
				return err
			}
			r.lastMessage = time.Now()
			tick.Reset(keepaliveAfter)
		}
	}
}

// newChunk starts the next chunk. It reuses the memory of a consumed chunk, unless a large value has made that chunk too big.
func (r *receiver) newChunk() {
	r.out = chunk{}
	select {
	case old := <-r.from.spare:
		if cap(old.data) <= 2*chunkBytes {
			r.out = chunk{data: old.data[:0], ends: old.ends[:0]}
		}
	default:
	}
}

// status sends a standby status update, always with an invalid flush position. A walsender that has reported a valid one is a
// candidate for synchronous_standby_names = '*' (SyncRepGetCandidateStandbys in syncrep.c), and Healer would then confirm
// commits that no other server has, or delay them. As a result, a stream never advances its slot. A server that shuts down
// waits for the write position instead (WalSndDone in walsender.c).
func (r *receiver) status(replyRequested bool) error {
	r.lastStatus = time.Now()
	if err := sendStatus(r.from.conn, r.received, 0, replyRequested); err != nil {
		return r.failed(err)
	}
	return nil
}

// sendStatus builds the message itself, because pglogrepl replaces a position of 0 with the write position. Another goroutine may be
// reading from the connection.
func sendStatus(conn *pgconn.PgConn, written, flushed topology.LSN, replyRequested bool) error {
	buf := make([]byte, 0, 34)
	buf = append(buf, pglogrepl.StandbyStatusUpdateByteID)
	buf = binary.BigEndian.AppendUint64(buf, uint64(written))
	buf = binary.BigEndian.AppendUint64(buf, uint64(flushed))
	buf = binary.BigEndian.AppendUint64(buf, 0)                                 // applied
	buf = binary.BigEndian.AppendUint64(buf, uint64(keyset.Micros(time.Now()))) //nolint:gosec // it is past 2000
	if replyRequested {
		buf = append(buf, 1)
	} else {
		buf = append(buf, 0)
	}
	message, err := (&pgproto3.CopyData{Data: buf}).Encode(nil)
	if err == nil {
		_, err = conn.Conn().Write(message)
	}
	return err
}

func (r *receiver) failed(err error) error {
	return fmt.Errorf("the replication stream from %s failed: %w", r.from.opts.Node, err)
}

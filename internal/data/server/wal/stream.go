package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/topology"
)

const (
	// keepaliveAfter is how long a source may be silent before the reader requests a
	// keepalive.
	keepaliveAfter = time.Second
	// silenceTimeout is how long either end of a stream waits for the other; see senderTimeoutSQL.
	silenceTimeout = 30 * time.Second
	// chunkBytes and chunkMessages limit what the reader hands over at once, chunksAhead
	// how far it reads ahead of the applier.
	chunkBytes    = 256 << 10
	chunkMessages = 4096
	chunksAhead   = 4
)

// StreamOptions says what to stream.
type StreamOptions struct {
	// Node is S, for messages.
	Node string
	// Slot is the clone's name. Its position is never confirmed, so the same clone can be
	// streamed again from its start.
	Slot string
	// Publications are S's, covering the tables T subscribes to from F.
	Publications []string
	// Until is the LSN of S up to which the gap may lie: S's flushed LSN once
	// the survivors were fenced.
	Until topology.LSN
	// Format translates the stream of the clone's output plugin; nil means pgoutput.
	Format Format
	// from is where the stream begins; 0 is the position that the slot has confirmed.
	from topology.LSN
	// silence replaces silenceTimeout, in tests.
	silence time.Duration
	// gathering is set for Gather.
	gathering *gathering
}

// Format translates the stream of another output plugin to pgoutput, for one stream at a time.
type Format interface {
	// Options are the options of START_REPLICATION, instead of Publications. It is called each time that streaming
	// starts, and the messages that follow are those of a new walsender.
	Options() []string
	// Translate calls emit with the pgoutput messages that are equivalent to a message of
	// the stream. Each is valid only during the call.
	Translate(message []byte, emit func(pgoutput []byte) error) error
}

// Stream is S's WAL from the clone's position, decoded. A goroutine of its own reads it,
// and answers the server while the applier waits for T; Close waits for that goroutine.
type Stream struct {
	*walsender
	// follows is nil for a stream that has an end; see Follow.
	follows *following

	cur chunk
	dec Decoder
	// until is where the stream ends for its consumer; passed is the position that the
	// server has reported.
	until, passed topology.LSN
	// open is the long transaction for which a stream of Gather has begun to stream, until it is known to have ended.
	open []byte
	// xid, commit and time are from the BEGIN of the transaction that is being read.
	xid    uint32
	commit topology.LSN
	time   int64
}

// walsender is a connection on which a slot is streamed.
type walsender struct {
	opts   StreamOptions
	conn   *pgconn.PgConn
	cancel context.CancelFunc
	chunks chan chunk
	// spare returns chunks that were read, to be filled again.
	spare chan chunk
	done  chan struct{}

	// horizon is the slot's catalog_xmin when streaming began: older transactions had ended before it.
	horizon []byte
	// restart and confirmed are the slot's restart_lsn and confirmed_flush_lsn then.
	restart, confirmed topology.LSN
}

// chunk is a run of messages in one buffer; ends is where each stops.
type chunk struct {
	data []byte
	ends []int
	next int
	// passed is the server's position after the messages; 0 if it has not reported one.
	passed topology.LSN
	// err ends the stream after the messages.
	err error
	// until, horizon and open, if they are set, replace those of the stream before the messages.
	until         topology.LSN
	horizon, open []byte
}

func (c *chunk) full() bool { return len(c.data) >= chunkBytes || len(c.ends) >= chunkMessages }

// message returns the next message's bytes.
func (c *chunk) message() []byte {
	start := 0
	if c.next > 0 {
		start = c.ends[c.next-1]
	}
	return c.data[start:c.ends[c.next]]
}

// OpenStream starts streaming the clone on a connection opened with
// replication=database. From then on the connection belongs to the stream, and
// Close closes it.
func OpenStream(ctx context.Context, conn *pgconn.PgConn, opts StreamOptions) (*Stream, error) {
	w, err := startReplication(ctx, conn, opts)
	if err != nil {
		return nil, err
	}
	return &Stream{walsender: w, until: opts.Until}, nil
}

// senderTimeoutSQL limits the session's wal_sender_timeout to so many milliseconds. A walsender that works through a
// large transaction of which it sends nothing looks at our requests only after half of that time
// (WalSndUpdateProgress in walsender.c), so with a long one it would seem dead. With 0 it does answer, but a shutdown
// would wait for ever for a Healer that is frozen.
const senderTimeoutSQL = `SELECT pg_catalog.set_config(name, least(nullif(setting::int, 0), %d)::text, false)
FROM pg_catalog.pg_settings WHERE name = 'wal_sender_timeout'`

// startReplication begins to read a slot.
func startReplication(ctx context.Context, conn *pgconn.PgConn, opts StreamOptions) (*walsender, error) {
	opts.silence = cmp.Or(opts.silence, silenceTimeout)
	w := &walsender{
		opts: opts, conn: conn,
		chunks: make(chan chunk, chunksAhead), spare: make(chan chunk, chunksAhead), done: make(chan struct{}),
	}
	if err := w.prepare(ctx); err != nil {
		return nil, fmt.Errorf("prepare the stream of slot %s of %s: %w", opts.Slot, opts.Node, err)
	}
	if opts.gathering == nil {
		if err := w.stream(ctx, opts.from); err != nil {
			return nil, err
		}
	}
	run, cancel := context.WithCancel(context.WithoutCancel(ctx))
	w.cancel = cancel
	go w.receive(run)
	return w, nil
}

// stream is the only place where Healer starts streaming, as receiver.status is the only one where it reports a position.
// From 0/0 means the position that the slot has confirmed, which is a clone's start.
func (w *walsender) stream(ctx context.Context, from topology.LSN) error {
	err := pglogrepl.StartReplication(ctx, w.conn, schema.QuoteIdent(w.opts.Slot), pglogrepl.LSN(from),
		pglogrepl.StartReplicationOptions{Mode: pglogrepl.LogicalReplication, PluginArgs: w.opts.args(db.Major(w.conn))})
	if err != nil {
		return fmt.Errorf("stream slot %s of %s: %w", w.opts.Slot, w.opts.Node, err)
	}
	return nil
}

// prepare configures the session and reads the slot's state, in one round trip.
func (w *walsender) prepare(ctx context.Context) error {
	// The output functions run in the walsender, with its settings.
	settings := append(db.TextSettings(), db.Set("logical_decoding_work_mem", "256MB"))
	got, err := w.conn.Exec(ctx, db.Configuring(w.conn, settings).SQL+"; "+fmt.Sprintf(senderTimeoutSQL, w.opts.silence.Milliseconds())+
		`; SELECT catalog_xmin, coalesce(restart_lsn, '0/0'), coalesce(confirmed_flush_lsn, '0/0')
FROM pg_catalog.pg_replication_slots WHERE slot_name = `+db.QuoteLiteral(w.opts.Slot)).ReadAll()
	if err != nil || len(got[2].Rows) == 0 { // START_REPLICATION says that the slot is missing
		return err
	}
	slot := got[2].Rows[0]
	restart, badRestart := topology.ParseLSN(string(slot[1]))
	confirmed, badConfirmed := topology.ParseLSN(string(slot[2]))
	w.horizon, w.restart, w.confirmed = slot[0], restart, confirmed
	return errors.Join(badRestart, badConfirmed)
}

// args are the options for the output plugin of a server of that major version.
func (o StreamOptions) args(major int) []string {
	if o.Format != nil {
		return o.Format.Options()
	}
	args := []string{
		"proto_version '1'",
		// Not quoteLiteral: the replication grammar knows no E'' strings.
		"publication_names '" + strings.ReplaceAll(quoteIdents(o.Publications), "'", "''") + "'",
	}
	if major >= 16 { // earlier versions have no such option and always send all origins
		args = append(args, "origin 'any'")
	}
	return args
}

// Malformed is the error of a stream that cannot be read.
func (s *Stream) Malformed(err error) error { return malformed(s.opts.Node, err) }

func malformed(node string, err error) error {
	return &topology.Fault{
		Class: topology.Permanent, Code: "stream_malformed", Node: node, Err: err,
		Hint: "the source's output plugin uses a protocol that this version does not support: check its version",
	}
}

// Slot is the name of the slot that is read: for OpenNext that of its copy.
func (s *Stream) Slot() string { return s.opts.Slot }

// Close ends the stream and its connection and waits for the reader.
func (s *Stream) Close(ctx context.Context) error {
	s.cancel()
	<-s.done
	if err := s.conn.Close(ctx); err != nil {
		return fmt.Errorf("close the stream of %s: %w", s.opts.Node, err)
	}
	return nil
}

// Next returns the next message, valid until the following call, and io.EOF
// when every transaction committed before the end has been returned.
func (s *Stream) Next(ctx context.Context) (Message, error) {
	m, err := s.next(ctx)
	for s.follows != nil && err == io.EOF { //nolint:errorlint // a wrapped one is a broken connection
		if err = s.renew(ctx); err != nil {
			s.cur = chunk{err: err}
		}
		m, err = s.next(ctx)
	}
	return m, err
}

func (s *Stream) next(ctx context.Context) (Message, error) {
	for s.cur.next == len(s.cur.ends) {
		if s.cur.err != nil {
			return Message{}, s.cur.err
		}
		if s.cur.passed > s.passed {
			s.passed = s.cur.passed
			if s.follows != nil {
				s.follows.passed(s.passed)
			}
		}
		s.recycle()
		if s.passed >= s.until {
			return Message{}, io.EOF
		}
		select {
		case s.cur = <-s.chunks:
			if s.until = cmp.Or(s.cur.until, s.until); s.cur.horizon != nil {
				s.horizon = s.cur.horizon
			}
			if s.cur.open != nil {
				s.open = s.cur.open
			}
		case <-ctx.Done():
			return Message{}, ctx.Err()
		}
	}
	raw := s.cur.message()
	m, err := s.dec.Decode(raw)
	if err != nil {
		return Message{}, s.Malformed(err)
	}
	// A transaction whose commit record is at or after the end is not wanted, nor any
	// later one: they come in commit order. The message stays in the chunk, in case the
	// end moves.
	if m.Kind == MsgBegin && m.LSN >= s.until {
		return Message{}, io.EOF
	}
	if m.Kind == MsgBegin {
		s.xid, s.commit, s.time = m.XID, m.LSN, m.Time
	}
	s.cur.next++
	m.Raw = raw
	return m, nil
}

// recycle lets the reader fill the chunk again.
func (s *Stream) recycle() {
	select {
	case s.spare <- s.cur:
	default:
	}
	s.cur = chunk{}
}

// Extend moves the end of the stream, only forward; next then continues.
func (s *Stream) Extend(until topology.LSN) { s.until = max(s.until, until) }

// quoteIdents renders names as publication_names wants them.
func quoteIdents(names []string) string {
	quoted := make([]string, len(names))
	for i, n := range names {
		quoted[i] = schema.QuoteIdent(n)
	}
	return strings.Join(quoted, ",")
}

// OpenNext streams what comes next, after from, for the reader of a slot that has
// stopped. It does not use the slot itself, but a temporary copy that ends with the
// session. The connection is one for OpenStream, and opts.Slot is the reader's slot; without
// one the stream begins now.
func OpenNext(ctx context.Context, conn *pgconn.PgConn, from topology.LSN, opts StreamOptions) (_ *Stream, err error) {
	if opts.Slot, err = temporarySlot(ctx, conn, opts); err != nil {
		return nil, err
	}
	opts.from = from
	return OpenStream(ctx, conn, opts)
}

// temporarySlot gives the session a copy of opts.Slot, or a new slot if that is empty, and returns its name.
func temporarySlot(ctx context.Context, conn *pgconn.PgConn, opts StreamOptions) (string, error) {
	name := "healer_next_" + strconv.FormatUint(uint64(conn.PID()), 10)
	sql := "SELECT pg_catalog.pg_copy_logical_replication_slot(" + db.QuoteLiteral(opts.Slot) + ", " + db.QuoteLiteral(name) + ", true)"
	if opts.Slot == "" {
		sql = "SELECT pg_catalog.pg_create_logical_replication_slot(" + db.QuoteLiteral(name) + ", 'pgoutput', true)"
	}
	if err := conn.Exec(ctx, sql).Close(); err != nil {
		return "", fmt.Errorf("copy slot %s of %s: %w", opts.Slot, opts.Node, err)
	}
	return name, nil
}

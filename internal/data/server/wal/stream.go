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

	"healer/internal/codes"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

const (
	// keepaliveAfter is how long a source may be silent before the reader requests a
	// keepalive.
	keepaliveAfter = time.Second
	// silenceTimeout is how long either end of a stream waits for the other; see senderTimeoutSQL.
	silenceTimeout = 30 * time.Second
	// chunkBytes and chunkMessages limit the size of a chunk. chunksAhead is how many chunks the receiver may read
	// ahead of the consumer.
	chunkBytes    = 256 << 10
	chunkMessages = 4096
	chunksAhead   = 4
)

// StreamOptions says what to stream.
type StreamOptions struct {
	// Node is the name of the source, for error messages.
	Node string
	// Slot is the slot to read; in a recovery, the clone of a recovery slot. No LSN is ever confirmed, so the same slot can be
	// streamed again from its start.
	Slot string
	// Publications are publications on the source that cover the tables which the target receives from the origin.
	Publications []string
	// Until is the source's LSN at which the stream ends. In a recovery it is the source's flush LSN after the survivors stopped
	// replicating from the lost node, so that the whole gap lies before it.
	Until topology.LSN
	// Format translates the stream of the slot's output plugin; nil means pgoutput.
	Format Format
	// from is where the stream begins; 0 means the slot's confirmed_flush_lsn.
	from topology.LSN
	// confirms is set by Confirm.
	confirms bool
	// silence replaces silenceTimeout.
	silence time.Duration
	// gathering is the state that the successive connections of a stream opened by Gather share; nil for any other stream.
	gathering *gathering
}

// Format translates the stream of another output plugin to pgoutput, for one stream at a time.
type Format interface {
	// Options returns the options of START_REPLICATION, which replace Publications. It is called each time streaming starts;
	// the messages that follow come from a new walsender.
	Options() []string
	// Translate calls emit with the pgoutput messages that are equivalent to a message of
	// the stream. Each is valid only during the call.
	Translate(message []byte, emit func(pgoutput []byte) error) error
}

// Stream is the source's decoded WAL, starting at the slot's confirmed_flush_lsn. A separate goroutine reads it, and keeps
// answering the server while the consumer waits for the target. Close waits for that goroutine.
type Stream struct {
	*walsender
	// follows holds the extra state of an endless stream (see Follow). It is nil for a stream that has an end.
	follows *followState

	cur chunk
	dec Decoder
	// until is where the stream ends for its consumer; passed is the LSN that the server has reported.
	until, passed topology.LSN
	// open is the id of the long transaction that made a Gather stream switch to streaming. It is cleared when that transaction
	// is known to have ended.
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
	// spare returns consumed chunks to the receiver for reuse.
	spare chan chunk
	done  chan struct{}

	// catalogXmin is the slot's catalog_xmin when streaming began. All older transactions had ended before the slot's
	// confirmed_flush_lsn.
	catalogXmin []byte
	// restart and confirmed are the slot's restart_lsn and confirmed_flush_lsn then.
	restart, confirmed topology.LSN
}

// chunk is a sequence of messages in one buffer; ends has the end offset of each.
type chunk struct {
	data []byte
	ends []int
	next int
	// passed is the LSN that the server has reached after the messages; 0 if it has not reported one.
	passed topology.LSN
	// err, if set, ends the stream after the messages.
	err error
	// until, catalogXmin and open, if set, replace the stream's values before the messages are returned.
	until             topology.LSN
	catalogXmin, open []byte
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

// OpenStream starts streaming the slot on a connection opened with replication=database. The stream takes ownership of the
// connection, and Close closes it.
func OpenStream(ctx context.Context, conn *pgconn.PgConn, opts StreamOptions) (*Stream, error) {
	w, err := startReplication(ctx, conn, opts)
	if err != nil {
		return nil, err
	}
	return &Stream{walsender: w, until: opts.Until}, nil
}

// senderTimeoutSQL caps the session's wal_sender_timeout at the given milliseconds. While a walsender decodes a large
// transaction of which it sends nothing, it answers keepalive requests only after half of that timeout (WalSndUpdateProgress in
// walsender.c), so with a long timeout it would appear dead. With 0 it does answer, but a server shutdown would wait forever
// for a frozen Healer process.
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
		return nil, fmt.Errorf("cannot prepare to stream from replication slot %s on %s: %w", opts.Slot, opts.Node, err)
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

// stream is the only place where Healer starts to stream a slot.
// Starting from 0/0 means starting at the slot's confirmed_flush_lsn.
func (w *walsender) stream(ctx context.Context, from topology.LSN) error {
	err := pglogrepl.StartReplication(ctx, w.conn, schema.QuoteIdent(w.opts.Slot), pglogrepl.LSN(from),
		pglogrepl.StartReplicationOptions{Mode: pglogrepl.LogicalReplication, PluginArgs: w.opts.args(db.Major(w.conn))})
	if err != nil {
		return fmt.Errorf("cannot stream from replication slot %s on %s: %w", w.opts.Slot, w.opts.Node, err)
	}
	return nil
}

// prepare configures the session and reads the slot's state, in one round trip.
func (w *walsender) prepare(ctx context.Context) error {
	// The output functions run in the walsender, with its settings.
	memory := "256MB"
	if w.opts.confirms {
		memory = streamFrom
	}
	settings := append(db.TextSettings(), db.Set("logical_decoding_work_mem", memory))
	got, err := w.conn.Exec(ctx, db.Configuring(w.conn, settings).SQL+"; "+fmt.Sprintf(senderTimeoutSQL, w.opts.silence.Milliseconds())+
		`; SELECT catalog_xmin, coalesce(restart_lsn, '0/0'), coalesce(confirmed_flush_lsn, '0/0')
FROM pg_catalog.pg_replication_slots WHERE slot_name = `+db.QuoteLiteral(w.opts.Slot)).ReadAll()
	if err != nil || len(got[2].Rows) == 0 { // if the slot is missing, START_REPLICATION will report that
		return err
	}
	slot := got[2].Rows[0]
	restart, badRestart := topology.ParseLSN(string(slot[1]))
	confirmed, badConfirmed := topology.ParseLSN(string(slot[2]))
	w.catalogXmin, w.restart, w.confirmed = slot[0], restart, confirmed
	return errors.Join(badRestart, badConfirmed)
}

// args returns the output plugin options for a server of the given major version.
func (o StreamOptions) args(major int) []string {
	if o.Format != nil {
		return o.Format.Options()
	}
	args := []string{
		"proto_version '1'",
		// Not db.QuoteLiteral: the replication command grammar has no E'' strings.
		"publication_names '" + strings.ReplaceAll(quoteIdents(o.Publications), "'", "''") + "'",
	}
	if o.confirms {
		return append(args[1:], "proto_version '2'", "streaming 'on'", "origin 'none'")
	}
	if major >= 16 { // earlier versions have no such option and always send all origins
		args = append(args, "origin 'any'")
	}
	return args
}

// Malformed wraps err in the Fault for a stream that cannot be decoded.
func (s *Stream) Malformed(err error) error { return malformed(s.opts.Node, err) }

func malformed(node string, err error) error {
	return codes.New("stream_malformed").On(node).
		Remedy("docs/reference/engines.md lists the supported versions and settings; " +
			"report a bug only if this server meets them").
		Wrap(err)
}

// Slot returns the name of the slot that is being read. After OpenNext, that is the temporary copy.
func (s *Stream) Slot() string { return s.opts.Slot }

// Close ends the stream and its connection and waits for the reader.
func (s *Stream) Close(ctx context.Context) error {
	s.cancel()
	<-s.done
	if s.conn == nil {
		return nil
	}
	if err := s.conn.Close(ctx); err != nil {
		return fmt.Errorf("cannot close the replication stream from %s: %w", s.opts.Node, err)
	}
	return nil
}

// Next returns the next message, valid until the following call, and io.EOF
// when every transaction committed before the end has been returned.
func (s *Stream) Next(ctx context.Context) (Message, error) {
	m, err := s.next(ctx)
	for s.follows != nil && err == io.EOF { //nolint:errorlint // a wrapped EOF means a broken connection
		err = s.renew(ctx)
		if err != nil {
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
			s.until = cmp.Or(s.cur.until, s.until)
			if s.cur.catalogXmin != nil {
				s.catalogXmin = s.cur.catalogXmin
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
	// Transactions arrive in commit order, so the first one that commits at or after the end finishes the stream. Its message
	// stays in the chunk, in case Extend moves the end.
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

// recycle returns the current chunk to the receiver for reuse.
func (s *Stream) recycle() {
	select {
	case s.spare <- s.cur:
	default:
	}
	s.cur = chunk{}
}

// Extend moves the end of the stream forward, never backward. Next then continues, even after io.EOF.
func (s *Stream) Extend(until topology.LSN) { s.until = max(s.until, until) }

// quoteIdents formats names for the option publication_names.
func quoteIdents(names []string) string {
	quoted := make([]string, len(names))
	for i, n := range names {
		quoted[i] = schema.QuoteIdent(n)
	}
	return strings.Join(quoted, ",")
}

// OpenNext streams the changes after from that the stopped consumer of opts.Slot would receive next. It leaves that slot alone
// and reads a temporary copy, which is dropped with the session. If opts.Slot is empty, the stream starts at the current end of
// the WAL. The connection is as for OpenStream.
func OpenNext(ctx context.Context, conn *pgconn.PgConn, from topology.LSN, opts StreamOptions) (_ *Stream, err error) {
	opts.Slot, err = temporarySlot(ctx, conn, opts)
	if err != nil {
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
		return "", fmt.Errorf("cannot copy replication slot %s on %s: %w", opts.Slot, opts.Node, err)
	}
	return name, nil
}

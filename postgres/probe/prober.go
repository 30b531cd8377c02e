package probe

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"healer/detector"
	"healer/internal/codes"
	"healer/postgres/conninfo"
	"healer/postgres/session"
	"healer/topology"
)

// maxMessage limits the size of a message: the answer is one short row, so a larger
// message does not come from PostgreSQL.
const maxMessage = 1 << 20

// Prober implements detector.Prober for one server.
type Prober struct {
	from *session.Source
	// answered is set when the server has answered once.
	answered atomic.Bool
}

var _ detector.Prober = (*Prober)(nil)

// parameters are the settings of a probe's session. With them the server itself ends a
// statement that takes too long, and a session whose agent's host has vanished, so that
// probes do not accumulate there.
func parameters() map[string]string {
	return map[string]string{
		"application_name":    "healer probe",
		"statement_timeout":   "10s",
		"tcp_keepalives_idle": "10", "tcp_keepalives_interval": "5", "tcp_keepalives_count": "3",
		"tcp_user_timeout": "25s",
	}
}

// New returns a prober for the server of the dsn. It does not connect. Its error is a
// *topology.Fault that never quotes the DSN.
func New(dsn string) (*Prober, error) {
	p, err := conninfo.Parse(dsn)
	if err == nil {
		var from *session.Source
		from, err = session.New(p)
		if err == nil {
			return &Prober{from: from}, nil
		}
	}
	return nil, codes.New("dsn").Errorf("the dsn cannot be used: %w", err)
}

// Connect implements detector.Prober.
func (p *Prober) Connect(ctx context.Context, dial time.Duration, taken func()) (detector.Session, error) {
	conn, err := p.from.Connect(ctx, session.Options{
		Dial: dialer(dial/time.Duration(p.from.Hosts()), taken), Set: parameters(),
		Limit: time.Hour, // the caller's context limits it
	})
	if err != nil {
		return nil, p.classify(err)
	}
	// From here on the connection is used directly: pgconn would react to a timeout with
	// a cancel request over another connection.
	hijacked, err := conn.Hijack()
	if err != nil {
		_ = conn.Close(ctx)
		return nil, p.classify(err)
	}
	s := &probing{of: p, conn: hijacked.Conn, wire: hijacked.Frontend}
	s.wire.SetMaxBodyLen(maxMessage)
	var pid uint32
	s.id, pid, err = s.identify(ctx)
	if err != nil {
		s.Close()
		return nil, p.classify(err)
	}
	s.pooled = pid != hijacked.PID
	p.answered.Store(true)
	return s, nil
}

// classify returns the condition for err.
func (p *Prober) classify(err error) *detector.ProbeError { return classify(err, p.answered.Load()) }

// dialTimes limits the time for each address, which all attempts share, with TLS and without.
type dialTimes struct {
	limit time.Duration
	mu    sync.Mutex
	until map[string]time.Time
}

// deadline returns when an attempt must end that begins now.
func (d *dialTimes) deadline(addr string, now time.Time) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.until[addr].IsZero() {
		d.until[addr] = now.Add(d.limit)
	}
	return d.until[addr]
}

// accepted gives the next attempt its own time. A host that is far away uses up the limit
// with its answers to the first, and is not silent.
func (d *dialTimes) accepted(addr string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.until, addr)
}

// dialer limits the time for each address. The kernel's keepalives end an idle session
// whose host has vanished, its user timeout one with unacknowledged data.
func dialer(limit time.Duration, taken func()) session.Dial {
	times := &dialTimes{limit: limit, until: map[string]time.Time{}}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		d := net.Dialer{
			Deadline: times.deadline(addr, time.Now()), Control: boundUnacknowledged,
			KeepAliveConfig: net.KeepAliveConfig{
				Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 3,
			},
		}
		conn, err := d.DialContext(ctx, network, addr)
		if err != nil {
			return nil, &dialError{err}
		}
		times.accepted(addr)
		taken()
		return conn, nil
	}
}

// dialError marks an error from before the TCP connection was accepted.
type dialError struct{ err error }

func (e *dialError) Error() string { return e.err.Error() }
func (e *dialError) Unwrap() error { return e.err }

// identityQuery selects what identifies a server and its present start. On a primary the
// timeline is taken from the current WAL file, because the control file has a new
// timeline only after its first checkpoint.
const identityQuery = `SELECT system_identifier,
	CASE WHEN pg_is_in_recovery() THEN (SELECT timeline_id FROM pg_control_checkpoint())
	ELSE ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::bigint END,
	(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint, pg_backend_pid()
	FROM pg_control_system()`

// identify reads the server's identity, and the process id that answers.
func (s *probing) identify(ctx context.Context) (id topology.Identity, pid uint32, err error) {
	row, err := s.ask(ctx, &pgproto3.Query{String: identityQuery})
	if err != nil {
		return id, 0, err
	}
	if len(row) != 4 {
		return id, 0, fmt.Errorf("the health check's query of pg_control_system() returned %d columns instead of 4: check that the dsn points to a PostgreSQL server", len(row))
	}
	text := string(bytes.Join(row, []byte(" ")))
	if _, err := fmt.Sscan(text, &id.SystemID, &id.Timeline, &id.StartedAt, &pid); err != nil {
		return id, 0, fmt.Errorf("the health check expected four numbers from the server, but got %q: check that the dsn points to a PostgreSQL server", text)
	}
	return id, pid, nil
}

// probing implements detector.Session.
type probing struct {
	of   *Prober
	conn net.Conn
	wire *pgproto3.Frontend
	id   topology.Identity
	// pooled is set when the process that opened the session is not the one that answers:
	// there is a connection pooler, and a session with it survives the server.
	pooled bool
}

// Identity implements detector.Session.
func (s *probing) Identity() topology.Identity { return s.id }

// Ping implements detector.Session. A Sync is the smallest message that a backend has to
// answer: it belongs to no transaction and runs no statement ("Extended Query" in the
// documentation of the protocol). Behind a pooler the identity is read instead, because
// the server may have been restarted.
func (s *probing) Ping(ctx context.Context) error {
	if !s.pooled {
		if _, err := s.ask(ctx, &pgproto3.Sync{}); err != nil {
			return s.of.classify(err)
		}
		return nil
	}
	id, _, err := s.identify(ctx)
	if err == nil && id != s.id {
		err = fmt.Errorf("the PostgreSQL server behind the connection pooler was restarted or replaced, so the health check connects again (%w)", io.EOF)
	}
	if err != nil {
		return s.of.classify(err)
	}
	return nil
}

// Unanswered implements detector.Session: bytes that the other kernel has not
// acknowledged show that the host is silent, not only the server.
func (s *probing) Unanswered() detector.Condition {
	if unacknowledged(s.conn) {
		return detector.HostSilent
	}
	return detector.Hung
}

// ask sends one message and returns the last row of the answer.
func (s *probing) ask(ctx context.Context, question pgproto3.FrontendMessage) ([][]byte, error) {
	var row [][]byte
	var failed error
	deadline, _ := ctx.Deadline()
	err := s.until(ctx, deadline, func() error {
		s.wire.Send(question)
		if err := s.wire.Flush(); err != nil {
			return err
		}
		for {
			msg, err := s.wire.Receive()
			if err != nil {
				return errors.Join(failed, err)
			}
			switch msg := msg.(type) {
			case *pgproto3.DataRow:
				row = copyRow(msg.Values)
			case *pgproto3.ErrorResponse:
				failed = pgconn.ErrorResponseToPgError(msg)
			case *pgproto3.ReadyForQuery:
				return failed
			}
		}
	})
	return row, err
}

// copyRow copies a row before the next message overwrites it.
func copyRow(values [][]byte) [][]byte {
	row := make([][]byte, len(values))
	for i, v := range values {
		row[i] = append([]byte(nil), v...)
	}
	return row
}

// Wait implements detector.Session.
func (s *probing) Wait(ctx context.Context, until time.Time) error {
	err := s.until(ctx, until, func() error {
		for {
			msg, err := s.wire.Receive()
			if err != nil {
				return err
			}
			// Notices and changed settings may come at any time. An error outside of a
			// statement ends the session.
			if e, ok := msg.(*pgproto3.ErrorResponse); ok {
				return pgconn.ErrorResponseToPgError(e)
			}
		}
	})
	if over := ctx.Err() != nil || !time.Now().Before(until); !over || !isTimeout(err) {
		return s.of.classify(err)
	}
	return nil
}

// until runs f; its reads and writes fail at the deadline, if there is one, and when ctx
// ends.
func (s *probing) until(ctx context.Context, deadline time.Time, f func() error) error {
	if err := s.conn.SetDeadline(deadline); err != nil {
		return err
	}
	fired := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(fired)
		_ = s.conn.SetDeadline(time.Unix(1, 0))
	})
	err := f()
	if !stop() {
		<-fired
	}
	return err
}

// Close implements detector.Session. If it can do so quickly, it ends the session
// properly, so that the server does not log a lost connection.
func (s *probing) Close() {
	_ = s.conn.SetDeadline(time.Now().Add(50 * time.Millisecond))
	s.wire.Send(&pgproto3.Terminate{})
	_ = s.wire.Flush()
	_ = s.conn.Close()
}

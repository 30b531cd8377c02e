package wal

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/db"
	"healer/topology"
)

// A stream never confirms a position (see receiver.status), so its slot keeps all WAL. A slot cannot be advanced while it
// is streamed, and a walsender streams logically only once. So a stream without an end moves to a new connection from
// time to time, with a copy of its slot that is advanced first.

// renewBytes is after how much WAL it does so.
const renewBytes = 128 << 20

// Connect opens a connection with replication=database.
type Connect func(context.Context) (*pgconn.PgConn, error)

// following is the state of a stream without an end.
type following struct {
	connect Connect
	passed  func(topology.LSN)
	// every is renewBytes, except in tests.
	every topology.LSN
	// gathering is that of the stream's options, for other goroutines.
	gathering *gathering
}

// renewal is where a connection that begins at a position is replaced. One that gathers says that itself.
func (f *following) renewal(at, atLeast topology.LSN) topology.LSN {
	if f.gathering != nil {
		return endless
	}
	return at + max(f.every, atLeast)
}

// Follow is OpenNext without an end, and releases the WAL that it has read. It returns where the stream begins: at from,
// or where the slot is if that is further on. passed gets each position up to which every message was returned.
func Follow(ctx context.Context, connect Connect, from topology.LSN, opts StreamOptions, passed func(topology.LSN)) (*Stream, topology.LSN, error) {
	return follow(ctx, &following{connect: connect, passed: passed, every: renewBytes, gathering: opts.gathering}, from, opts)
}

func follow(ctx context.Context, f *following, from topology.LSN, opts StreamOptions) (*Stream, topology.LSN, error) {
	conn, err := f.connect(ctx)
	if err != nil {
		return nil, 0, err
	}
	s, err := OpenNext(ctx, conn, from, opts)
	if err != nil {
		return nil, 0, errors.Join(err, conn.Close(context.WithoutCancel(ctx)))
	}
	begins := max(from, s.confirmed)
	s.follows, s.until = f, f.renewal(begins, 0)
	return s, begins, nil
}

// renew continues a stream that has reached its end for now. That is always between two transactions.
func (s *Stream) renew(ctx context.Context) error {
	at := max(s.until, s.passed)
	conn, err := s.follows.connect(ctx)
	if err != nil {
		return fmt.Errorf("renew the stream of %s: %w", s.opts.Node, err)
	}
	if s.open != nil {
		return errors.Join(s.outlast(ctx, conn), conn.Close(context.WithoutCancel(ctx)))
	}
	next, err := s.moveTo(ctx, conn, at)
	if err != nil {
		return errors.Join(err, conn.Close(context.WithoutCancel(ctx)))
	}
	// A walsender decodes everything from restart_lsn again, which a long transaction holds back. Reading at least as
	// much before the next renewal keeps the total cost linear.
	s.walsender, s.cur, s.until = next, chunk{}, s.follows.renewal(at, at-next.restart)
	Fetch(s) // the old connection may have taken a request that it did not serve
	return nil
}

// outlast puts the renewal off until after the open transaction. Before that it would free no WAL, and the next walsender would
// decode all of the transaction again.
func (s *Stream) outlast(ctx context.Context, conn *pgconn.PgConn) error {
	got, err := conn.Exec(ctx, `SELECT `+oldestSQL+`, pg_catalog.pg_current_wal_flush_lsn()`).ReadAll()
	if err != nil {
		return fmt.Errorf("renew the stream of %s: %w", s.opts.Node, err)
	}
	now := got[0].Rows[0]
	end, err := topology.ParseLSN(string(now[1]))
	if s.Extend(end + s.follows.gathering.beyond); !bytes.Equal(now[0], s.open) {
		s.open = nil
	}
	return err
}

// moveTo ends the stream's connection, and streams on conn from a position.
func (s *Stream) moveTo(ctx context.Context, conn *pgconn.PgConn, at topology.LSN) (_ *walsender, err error) {
	opts := s.opts
	if opts.Slot, err = temporarySlot(ctx, conn, opts); err != nil {
		return nil, err
	}
	_ = s.Close(ctx) // the socket is closed whatever the error, and the old slot ends with it
	if err := advance(ctx, conn, opts, at); err != nil {
		return nil, err
	}
	opts.from = at
	return startReplication(ctx, conn, opts)
}

// advance moves the session's slot. One call moves restart_lsn only to the first candidate after the position that was
// confirmed before (LogicalIncreaseRestartDecodingForSlot in logical.c).
func advance(ctx context.Context, conn *pgconn.PgConn, opts StreamOptions, to topology.LSN) error {
	once := "SELECT pg_catalog.pg_replication_slot_advance(" + db.QuoteLiteral(opts.Slot) + ", '" + to.String() + "');"
	if err := conn.Exec(ctx, once+once).Close(); err != nil {
		return fmt.Errorf("advance slot %s of %s: %w", opts.Slot, opts.Node, err)
	}
	return nil
}

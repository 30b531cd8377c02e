package wal

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/topology"
)

// A stream never confirms an LSN (see receiver.status), so its slot retains all WAL. A slot cannot be advanced while it is being
// streamed, and a walsender can start logical streaming only once. To release WAL, an endless stream is therefore renewed from
// time to time: it moves to a new connection, with a copy of its slot that has been advanced.

// renewBytes is the amount of WAL after which a stream is renewed.
const renewBytes = 128 << 20

// Connect opens a connection with replication=database.
type Connect func(context.Context) (*pgconn.PgConn, error)

// followState is the extra state of an endless stream.
type followState struct {
	connect Connect
	passed  func(topology.LSN)
	// every is the amount of WAL after which the stream moves to a new connection: renewBytes, except in tests.
	every topology.LSN
	// gathering is a copy of StreamOptions.gathering that other goroutines may read.
	gathering *gathering
}

// renewal returns the LSN at which to replace a connection that starts at the given LSN. A stream opened by Gather sets that
// point later, in receiver.gather.
func (f *followState) renewal(at, atLeast topology.LSN) topology.LSN {
	if f.gathering != nil {
		return endless
	}
	return at + max(f.every, atLeast)
}

// Follow is like OpenNext, but the stream has no end and releases the WAL that it has read. It returns the LSN at which the
// stream starts: from, or the slot's confirmed_flush_lsn if that is later. passed is called with each LSN up to which all
// messages have been returned.
func Follow(ctx context.Context, connect Connect, from topology.LSN, opts StreamOptions, passed func(topology.LSN)) (*Stream, topology.LSN, error) {
	return follow(ctx, &followState{connect: connect, passed: passed, every: renewBytes, gathering: opts.gathering}, from, opts)
}

func follow(ctx context.Context, f *followState, from topology.LSN, opts StreamOptions) (*Stream, topology.LSN, error) {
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

// renew continues a stream that has reached its renewal point, which always lies between two transactions.
func (s *Stream) renew(ctx context.Context) error {
	at := max(s.until, s.passed)
	conn, err := s.follows.connect(ctx)
	if err != nil {
		return fmt.Errorf("cannot restart the replication stream from %s: %w", s.opts.Node, err)
	}
	if s.open != nil {
		return errors.Join(s.postponeRenewal(ctx, conn), conn.Close(context.WithoutCancel(ctx)))
	}
	next, err := s.moveTo(ctx, conn, at)
	if err != nil {
		return errors.Join(err, conn.Close(context.WithoutCancel(ctx)))
	}
	// A new walsender decodes everything from restart_lsn again, and a long transaction holds restart_lsn back. Reading at
	// least that much WAL before the next renewal keeps the total cost linear.
	s.walsender, s.cur, s.until = next, chunk{}, s.follows.renewal(at, at-next.restart)
	Fetch(s) // the old connection may have consumed a fetch request without serving it
	return nil
}

// postponeRenewal delays the renewal until the long transaction has ended. An earlier renewal would release no WAL, and the new
// walsender would decode the whole transaction again.
func (s *Stream) postponeRenewal(ctx context.Context, conn *pgconn.PgConn) error {
	got, err := conn.Exec(ctx, `SELECT `+oldestSQL+`, pg_catalog.pg_current_wal_flush_lsn()`).ReadAll()
	if err != nil {
		return fmt.Errorf("cannot restart the replication stream from %s: %w", s.opts.Node, err)
	}
	now := got[0].Rows[0]
	end, err := topology.ParseLSN(string(now[1]))
	s.Extend(end + s.follows.gathering.beyond)
	if !bytes.Equal(now[0], s.open) {
		s.open = nil
	}
	return err
}

// moveTo closes the stream's connection, and starts streaming on conn from the given LSN.
func (s *Stream) moveTo(ctx context.Context, conn *pgconn.PgConn, at topology.LSN) (_ *walsender, err error) {
	opts := s.opts
	opts.Slot, err = temporarySlot(ctx, conn, opts)
	if err != nil {
		return nil, err
	}
	_ = s.Close(ctx) // the socket is closed even on error, and the old temporary slot is dropped with it
	if err := advance(ctx, conn, opts, at); err != nil {
		return nil, err
	}
	opts.from = at
	return startReplication(ctx, conn, opts)
}

// advance moves the session's slot. It calls pg_replication_slot_advance twice, because one call moves restart_lsn only to the
// first candidate after the previous confirmed_flush_lsn (LogicalIncreaseRestartDecodingForSlot in logical.c).
func advance(ctx context.Context, conn *pgconn.PgConn, opts StreamOptions, to topology.LSN) error {
	once := "SELECT pg_catalog.pg_replication_slot_advance(" + db.QuoteLiteral(opts.Slot) + ", '" + to.String() + "');"
	if err := conn.Exec(ctx, once+once).Close(); err != nil {
		return fmt.Errorf("cannot advance replication slot %s on %s: %w", opts.Slot, opts.Node, err)
	}
	return nil
}

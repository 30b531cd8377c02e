package wal

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"healer/internal/concurrent/beat"
	"healer/internal/sql/db"
	"healer/topology"
)

// A walsender wakes up at every commit and sends each message separately. For small transactions that costs ten times as much
// as decoding them. So when the reader is in no hurry, the stream lets transactions accumulate ("gather") and fetches them in
// batches, with pg_logical_slot_get_binary_changes.

const (
	// gatherFor is the longest time between two fetches if nobody calls Fetch. The slot retains the WAL meanwhile.
	gatherFor = 30 * time.Second
	// fetchBytes limits the WAL that one fetch reads, because the server materializes the whole result
	// before it sends any of it.
	fetchBytes = 256 << 20
	// heldBackBytes is how far an open transaction may hold back restart_lsn before the stream switches to streaming. Every
	// fetch decodes from restart_lsn.
	heldBackBytes = 32 << 20
	// beyondBytes is how far past the end of a long transaction a stream is renewed, because restart_lsn can only move to a
	// running-transactions record (a standby snapshot).
	beyondBytes = 16 << 20
	// mostFetches limits the fetches in one session. Before the minor releases of February 2025, each one leaks server memory.
	mostFetches = 360
	// fetchLimit is the timeout of one fetch.
	fetchLimit = 2 * time.Minute
	// endless is the renewal point of a stream that need not be renewed.
	endless = topology.LSN(math.MaxUint64)
)

// Gather is like Follow, for a reader that calls Fetch whenever it wants to catch up. When fetching would cost more than
// streaming, it streams until the next renewal. With a Format it always streams, because only a walsender provides that format.
func Gather(ctx context.Context, connect Connect, from topology.LSN, opts StreamOptions, passed func(topology.LSN)) (*Stream, topology.LSN, error) {
	if opts.Format == nil {
		opts.gathering = &gathering{asked: make(chan struct{}, 1), heldBack: heldBackBytes, beyond: beyondBytes, fetches: mostFetches}
	}
	return Follow(ctx, connect, from, opts, passed)
}

// gathering is the state shared by the successive connections of a stream opened by Gather.
type gathering struct {
	asked chan struct{}
	// heldBack, beyond and fetches are heldBackBytes, beyondBytes and mostFetches, except in tests.
	heldBack, beyond topology.LSN
	fetches          int
}

// Fetch makes a stream opened by Gather read up to the current end of the WAL. Other streams do that anyway, and ignore the
// call. Any goroutine may call it.
func Fetch(s *Stream) {
	if s.follows == nil || s.follows.gathering == nil {
		return
	}
	beat.Signal(s.follows.gathering.asked)
}

// Streams reports whether the server sends a stream's transactions as they are committed.
func Streams(s *Stream) bool { return s.until != endless }

// gather fetches on request, or after gatherFor. It returns nil once it has switched to streaming.
func (r *receiver) gather(ctx context.Context) error {
	w, g := r.from, r.from.opts.gathering
	at, before := max(w.opts.from, w.confirmed), w.confirmed
	if at > w.confirmed {
		if err := advance(ctx, w.conn, w.opts, at); err != nil {
			return err
		}
	}
	for fetches := 0; fetches < g.fetches; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-g.asked:
		case <-time.After(gatherFor):
		}
		now, err := w.readSlot(ctx)
		switch {
		case err != nil:
			return err
		case now.end <= at:
		case now.end-now.restart > fetchBytes, before > now.restart+g.heldBack:
			// A long transaction holds restart_lsn back; see Stream.renew.
			r.out.until, r.out.open = max(at+(at-now.restart), now.end+g.beyond), now.oldest
			return errors.Join(r.deliver(ctx), w.stream(ctx, at))
		default:
			r.out.catalogXmin = now.catalogXmin
			if err := r.fetchAndRelease(ctx, at, now.end); err != nil {
				return err
			}
			fetches, before, at = fetches+1, at, now.end
		}
		r.out.passed = at
		if fetches == g.fetches {
			r.out.until = at
		}
		if err := r.deliver(ctx); err != nil {
			return err
		}
	}
	<-ctx.Done() // wait until the stream is renewed
	return ctx.Err()
}

// slotState holds a slot's catalog_xmin and restart_lsn, the end of the WAL, and the oldest open transaction, if any.
type slotState struct {
	catalogXmin, oldest []byte
	restart, end        topology.LSN
}

const oldestSQL = `(SELECT backend_xid FROM pg_catalog.pg_stat_activity WHERE backend_xid IS NOT NULL ORDER BY pg_catalog.age(backend_xid) DESC LIMIT 1)`

func (w *walsender) readSlot(ctx context.Context) (now slotState, err error) {
	ctx, cancel := context.WithTimeout(ctx, w.opts.silence)
	defer cancel()
	got, err := w.conn.Exec(ctx, `SELECT catalog_xmin, restart_lsn, pg_catalog.pg_current_wal_flush_lsn(), `+oldestSQL+`
FROM pg_catalog.pg_replication_slots WHERE restart_lsn IS NOT NULL AND slot_name = `+db.QuoteLiteral(w.opts.Slot)).ReadAll()
	if err == nil && len(got[0].Rows) == 0 {
		err = errors.New("the replication slot has been dropped or invalidated; if wal_status in pg_replication_slots is \"lost\", raise max_slot_wal_keep_size")
	}
	if err != nil {
		return now, fmt.Errorf("cannot go on reading replication slot %s on %s: %w", w.opts.Slot, w.opts.Node, err)
	}
	slot := got[0].Rows[0]
	restart, badRestart := topology.ParseLSN(string(slot[1]))
	end, badEnd := topology.ParseLSN(string(slot[2]))
	return slotState{slot[0], slot[3], restart, end}, errors.Join(badRestart, badEnd)
}

// fetchAndRelease is fetch, which leaves restart_lsn near its start; see advance. After a long one that would retain much WAL, and
// look like a long transaction.
func (r *receiver) fetchAndRelease(ctx context.Context, from, until topology.LSN) error {
	if err := r.fetch(ctx, until); err != nil || until-from < heldBackBytes {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, fetchLimit)
	defer cancel()
	release := "SELECT pg_catalog.pg_replication_slot_advance(slot_name, confirmed_flush_lsn) FROM pg_catalog.pg_replication_slots WHERE slot_name = "
	return r.from.conn.Exec(ctx, release+db.QuoteLiteral(r.from.opts.Slot)).Close()
}

// fetch reads the transactions committed up to an LSN, and advances the slot to it.
func (r *receiver) fetch(ctx context.Context, until topology.LSN) error {
	ctx, cancel := context.WithTimeout(ctx, fetchLimit)
	defer cancel()
	opts := r.from.opts
	// A replication connection accepts only simple queries, whose results are text. Binary COPY avoids
	// hex-encoding the messages.
	_, err := r.from.conn.CopyTo(ctx, &copyWriter{take: func(message []byte) error { return r.queue(ctx, message) }}, fmt.Sprintf(`COPY (SELECT data FROM pg_catalog.pg_logical_slot_get_binary_changes(%s, '%s', NULL,
	'proto_version', '1', 'publication_names', %s)) TO STDOUT (FORMAT binary)`, db.QuoteLiteral(opts.Slot), until, db.QuoteLiteral(quoteIdents(opts.Publications))))
	if err != nil {
		return fmt.Errorf("the replication stream from %s failed: %w", opts.Node, err)
	}
	return nil
}

// copyWriter parses the output of a binary COPY of one column. The server sends one row per message, and the
// header with the first row.
type copyWriter struct {
	take  func(value []byte) error
	begun bool
}

func (c *copyWriter) Write(row []byte) (int, error) {
	const signatureAndFlags, trailer = 15, math.MaxUint16
	w := wire{b: row}
	if !c.begun {
		w.take(signatureAndFlags, "header")
		w.take(int(w.uint32("header")), "header extension")
		c.begun = true
	}
	if w.uint16("column count") == trailer {
		return len(row), nil
	}
	value := w.take(int(w.uint32("value length")), "value")
	if w.err == nil && len(w.b) > 0 {
		w.err = errors.New("protocol violation: the server sent more than one row in a single COPY message")
	}
	if w.err != nil {
		return 0, fmt.Errorf("COPY: %w", w.err)
	}
	return len(row), c.take(value)
}

// queue is like add, with deliver.
func (r *receiver) queue(ctx context.Context, message []byte) error {
	r.out.data = append(r.out.data, message...)
	r.out.ends = append(r.out.ends, len(r.out.data))
	if r.out.full() {
		return r.deliver(ctx)
	}
	return nil
}

// deliver is like handOver, but sends no status updates: the server is not streaming and expects none.
func (r *receiver) deliver(ctx context.Context) error {
	select {
	case r.from.chunks <- r.out:
		r.newChunk()
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

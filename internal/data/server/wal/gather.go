package wal

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"healer/internal/data/server/db"
	"healer/topology"
)

// A walsender wakes at every commit of its server, and sends each message by itself. With small transactions that costs
// ten times as much as to decode them. So a stream whose reader is in no hurry lets them gather, and fetches them by SQL.

const (
	// gatherFor is how long transactions gather if nobody asks for them: the slot keeps their WAL.
	gatherFor = 30 * time.Second
	// fetchBytes is the most WAL that one fetch reads. The server stores all of a result before it sends any.
	fetchBytes = 256 << 20
	// heldBackBytes is how far an open transaction may hold restart_lsn back: every fetch decodes from there.
	heldBackBytes = 32 << 20
	// beyondBytes is how far beyond a long transaction a stream is renewed: restart_lsn can only move to a standby snapshot.
	beyondBytes = 16 << 20
	// mostFetches is how many one session makes. Before the minor releases of February 2025 each leaks some memory.
	mostFetches = 360
	// fetchLimit bounds one fetch.
	fetchLimit = 2 * time.Minute
	// endless is the end of a stream that need not be renewed.
	endless = topology.LSN(math.MaxUint64)
)

// Gather is Follow for a reader that calls Fetch when it wants to catch up. Where fetching would be dearer than
// streaming, it streams until the next renewal. With a Format it always streams: only a walsender speaks that.
func Gather(ctx context.Context, connect Connect, from topology.LSN, opts StreamOptions, passed func(topology.LSN)) (*Stream, topology.LSN, error) {
	if opts.Format == nil {
		opts.gathering = &gathering{asked: make(chan struct{}, 1), heldBack: heldBackBytes, beyond: beyondBytes, fetches: mostFetches}
	}
	return Follow(ctx, connect, from, opts, passed)
}

// gathering is what the connections of one stream share.
type gathering struct {
	asked chan struct{}
	// heldBack, beyond and fetches are heldBackBytes, beyondBytes and mostFetches, except in tests.
	heldBack, beyond topology.LSN
	fetches          int
}

// Fetch has a stream of Gather read on to the present end of the log; others do that anyway. Any goroutine may call it.
func Fetch(s *Stream) {
	if s.follows == nil || s.follows.gathering == nil {
		return
	}
	select {
	case s.follows.gathering.asked <- struct{}{}:
	default:
	}
}

// Streams reports whether the server sends a stream's transactions as they are committed.
func Streams(s *Stream) bool { return s.until != endless }

// gather fetches whenever it is asked to. It returns nil when it has begun to stream instead.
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
		now, err := w.look(ctx)
		switch {
		case err != nil:
			return err
		case now.end <= at:
		case now.end-now.restart > fetchBytes, before > now.restart+g.heldBack:
			// A long transaction holds restart_lsn back; see Stream.renew.
			r.out.until, r.out.open = max(at+(at-now.restart), now.end+g.beyond), now.oldest
			return errors.Join(r.deliver(ctx), w.stream(ctx, at))
		default:
			r.out.horizon = now.horizon
			if err := r.fetch(ctx, now.end); err != nil {
				return err
			}
			fetches, before, at = fetches+1, at, now.end
		}
		if r.out.passed = at; fetches == g.fetches {
			r.out.until = at
		}
		if err := r.deliver(ctx); err != nil {
			return err
		}
	}
	<-ctx.Done() // the stream is renewed
	return ctx.Err()
}

// slotNow is a slot's catalog_xmin and restart_lsn, the end of the log, and the oldest open transaction if there is one.
type slotNow struct {
	horizon, oldest []byte
	restart, end    topology.LSN
}

const oldestSQL = `(SELECT backend_xid FROM pg_catalog.pg_stat_activity WHERE backend_xid IS NOT NULL ORDER BY pg_catalog.age(backend_xid) DESC LIMIT 1)`

func (w *walsender) look(ctx context.Context) (now slotNow, err error) {
	ctx, cancel := context.WithTimeout(ctx, w.opts.silence)
	defer cancel()
	got, err := w.conn.Exec(ctx, `SELECT catalog_xmin, restart_lsn, pg_catalog.pg_current_wal_flush_lsn(), `+oldestSQL+`
FROM pg_catalog.pg_replication_slots WHERE restart_lsn IS NOT NULL AND slot_name = `+db.QuoteLiteral(w.opts.Slot)).ReadAll()
	if err == nil && len(got[0].Rows) == 0 {
		err = errors.New("it has lost its WAL")
	}
	if err != nil {
		return now, fmt.Errorf("slot %s of %s: %w", w.opts.Slot, w.opts.Node, err)
	}
	slot := got[0].Rows[0]
	restart, badRestart := topology.ParseLSN(string(slot[1]))
	end, badEnd := topology.ParseLSN(string(slot[2]))
	return slotNow{slot[0], slot[3], restart, end}, errors.Join(badRestart, badEnd)
}

// fetch reads the transactions that are committed up to a position, and moves the slot there.
func (r *receiver) fetch(ctx context.Context, until topology.LSN) error {
	ctx, cancel := context.WithTimeout(ctx, fetchLimit)
	defer cancel()
	opts := r.from.opts
	// A replication connection takes only simple queries, whose results are text: COPY spares both ends the hexadecimal digits.
	_, err := r.from.conn.CopyTo(ctx, &copied{take: func(message []byte) error {
		r.out.data = append(r.out.data, message...)
		if r.out.ends = append(r.out.ends, len(r.out.data)); r.out.full() {
			return r.deliver(ctx)
		}
		return nil
	}}, fmt.Sprintf(`COPY (SELECT data FROM pg_catalog.pg_logical_slot_get_binary_changes(%s, '%s', NULL,
	'proto_version', '1', 'publication_names', %s)) TO STDOUT (FORMAT binary)`, db.QuoteLiteral(opts.Slot), until, db.QuoteLiteral(quoteIdents(opts.Publications))))
	if err != nil {
		return fmt.Errorf("stream of %s: %w", opts.Node, err)
	}
	return nil
}

// copied takes the output of a binary COPY of one column. The server sends each row by itself, the first with the header.
type copied struct {
	take  func(value []byte) error
	begun bool
}

func (c *copied) Write(row []byte) (int, error) {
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
		w.err = errors.New("more than a row in one message")
	}
	if w.err != nil {
		return 0, fmt.Errorf("COPY: %w", w.err)
	}
	return len(row), c.take(value)
}

// deliver is handOver for a server that expects no status updates.
func (r *receiver) deliver(ctx context.Context) error {
	select {
	case r.from.chunks <- r.out:
		r.renew()
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

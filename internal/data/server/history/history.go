// Package history opens the recent part of a node's WAL, from which repairs learn when rows were written and deleted. It needs
// that node's server alone: no agent, and no other node.
package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/evidence"
	"healer/internal/data/server/wal"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Engine is what is needed of an *engine.Engine.
type Engine interface {
	Flush(ctx context.Context, node string) (topology.LSN, error)
	Trail(ctx context.Context, node string) (topology.Trail, error)
	Coverage(ctx context.Context, node, slot string, from topology.LSN) (engine.Coverage, error)
	Written(ctx context.Context, node string, publications []string) (engine.Format, error)
}

// Server is what is needed of a *postgres.Server.
type Server interface {
	Replication(ctx context.Context) (*pgconn.PgConn, error)
}

var (
	// ErrNoSlot is in the error about a node on which no slot of Healer's keeps any WAL.
	ErrNoSlot = errors.New("the node has no history slot (the replication slot with which Healer retains WAL), so its recent WAL cannot be read")
	// ErrNoPublication is in the error about a node whose WAL cannot be decoded.
	ErrNoPublication = errors.New("this part of the WAL was written before any publication or replication set existed on the node, so it cannot be decoded; healer verify shows whether rows differ")

	errMoved = errors.New("the replication slot that retains this WAL was advanced or dropped just as Healer began to read it; nothing was changed, and it is safe to try again")
)

const (
	// farBytes is the WAL from which a slot that waits for a lost node takes too long to read.
	farBytes = 1 << 30
	// attempts is how often opening the WAL is tried while its slots keep moving.
	attempts = 5
)

// Open returns a function that opens the node's WAL. While open, it takes a temporary slot and a walsender.
//
// Where Healer's record on the server (the history mark) does not say when the retained WAL begins, Since is the time at which
// the WAL was opened.
func Open(e Engine, server Server, node string) evidence.OpenLog {
	return reader{engine: e, server: server, node: node}.opener()
}

// OpenRecent is like Open, but reads only the WAL that recovery slots retain: on a healthy mesh, the last half minute.
func OpenRecent(e Engine, server Server, node string) evidence.OpenLog {
	return reader{engine: e, server: server, node: node, recent: true}.opener()
}

func (r reader) opener() evidence.OpenLog {
	return func(ctx context.Context, from topology.LSN) (log evidence.Log, err error) {
		for range attempts {
			log, err = r.open(ctx, from)
			if !errors.Is(err, errMoved) {
				break
			}
		}
		if err != nil {
			return evidence.Log{}, fmt.Errorf("cannot read the recent WAL of %s: %w", r.node, err)
		}
		return log, nil
	}
}

type reader struct {
	engine Engine
	server Server
	node   string
	recent bool
}

// start is an LSN from which the WAL can be decoded, and the slot that retains it.
type start struct {
	slot string
	at   topology.LSN
}

// starts returns where to begin, the best first. The later ones are for publications that are younger.
func starts(t topology.Trail, from topology.LSN) []start {
	if from > t.Now.LSN {
		from = 0 // of a log that the node has lost
	}
	var out []start
	for i, s := range t.Readable {
		far := s.Kind != topology.SlotHistory && t.Now.LSN-s.Confirmed > farBytes
		switch {
		case s.Confirmed <= from:
			out = []start{{s.Name, from}}
		case !far || i == len(t.Readable)-1:
			out = append(out, start{s.Name, s.Confirmed})
		}
	}
	return out
}

func (r reader) open(ctx context.Context, from topology.LSN) (evidence.Log, error) {
	if _, err := r.engine.Flush(ctx, r.node); err != nil {
		return evidence.Log{}, err
	}
	t, err := r.engine.Trail(ctx, r.node)
	if err != nil {
		return evidence.Log{}, err
	}
	if r.recent {
		t.Readable = slices.DeleteFunc(t.Readable, func(s topology.Slot) bool { return s.Kind != topology.SlotRecovery })
	}
	if len(t.Readable) == 0 {
		return evidence.Log{}, fmt.Errorf("%w: start the node's agent, which creates the slot", ErrNoSlot)
	}
	var log evidence.Log
	for _, s := range starts(t, from) {
		log, err = r.stream(ctx, t, s)
		if errors.Is(err, ErrNoPublication) {
			continue
		}
		// The server silently begins later if the slot has passed the start.
		if moved := r.stayed(ctx, s); moved != nil {
			if err == nil {
				err = log.Stream.Close(ctx)
			}
			return evidence.Log{}, errors.Join(moved, err)
		}
		break
	}
	return log, err
}

// stayed returns errMoved if the slot no longer has the start.
func (r reader) stayed(ctx context.Context, s start) error {
	t, err := r.engine.Trail(ctx, r.node)
	if err == nil && !slices.ContainsFunc(t.Readable, func(now topology.Slot) bool { return now.Name == s.slot && now.Confirmed <= s.at }) {
		return errMoved
	}
	return err
}

func (r reader) stream(ctx context.Context, t topology.Trail, s start) (evidence.Log, error) {
	c, err := r.engine.Coverage(ctx, r.node, s.slot, s.at)
	if err != nil {
		return evidence.Log{}, err
	}
	if len(c.Publications) == 0 {
		return evidence.Log{}, ErrNoPublication
	}
	format, err := r.engine.Written(ctx, r.node, c.Publications)
	if err != nil {
		return evidence.Log{}, err
	}
	conn, err := r.server.Replication(ctx)
	if err != nil {
		return evidence.Log{}, err
	}
	stream, err := wal.OpenNext(ctx, conn, s.at, wal.StreamOptions{
		Node: r.node, Slot: s.slot, Publications: c.Publications, Format: format, Until: t.Now.LSN,
	})
	if err != nil {
		postgres.Hangup(conn)
		return evidence.Log{}, err
	}
	begins := t.Now.At
	if s.at <= t.Marked.LSN {
		begins = t.Marked.At
	}
	return evidence.Log{Stream: stream, From: s.at, Until: t.Now.LSN, Begins: begins, Since: since(begins, c)}, nil
}

// since returns Log.Since for a log that begins at that time.
func since(begins time.Time, c engine.Coverage) func(topology.TableName) time.Time {
	return func(table topology.TableName) time.Time {
		entered, whole := c.Entered[table]
		if !whole || entered.After(begins) {
			return entered
		}
		return begins
	}
}

package rescue

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// What package wal offers, and the rows that a node writes.

// StreamOptions says what to stream.
type StreamOptions = wal.StreamOptions

// Format translates the stream of another output plugin to pgoutput, for one stream.
type Format = wal.Format

// Stream is S's WAL from the clone's position, decoded.
type Stream = wal.Stream

// OpenStream starts streaming the clone on a connection opened with replication=database.
func OpenStream(ctx context.Context, conn *pgconn.PgConn, opts StreamOptions) (*Stream, error) {
	return wal.OpenStream(ctx, conn, opts)
}

// OpenNext streams what comes next, after from, for the reader of a slot that has
// stopped.
func OpenNext(ctx context.Context, conn *pgconn.PgConn, from topology.LSN, opts StreamOptions) (*Stream, error) {
	return wal.OpenNext(ctx, conn, from, opts)
}

// Writes reads from a node's log which rows its own transactions write, as they are
// committed.
type Writes = bykey.Writes

// Wrote is what a node's log shows of its last write of a row.
type Wrote = bykey.Wrote

// Pending has the keys of rows that were written and not compared yet.
type Pending = bykey.Pending

// NewPending returns one that keeps at most limit rows.
func NewPending(limit int) *Pending { return bykey.NewPending(limit) }

// OpenWrites reads what the node writes after a position of its log. To release WAL, it replaces the replication
// connection from time to time by one with the same configuration.
func OpenWrites(
	ctx context.Context, replication, sql *pgconn.PgConn, from topology.LSN, opts StreamOptions, limit int, foreign func(origin string) bool,
) (_ *Writes, begins topology.LSN, err error) {
	return bykey.OpenWrites(ctx, andOthersLike(replication), sql, from, opts, limit, foreign)
}

// andOthersLike returns the connection first, and then new ones with its configuration.
func andOthersLike(first *pgconn.PgConn) wal.Connect {
	var config *pgconn.Config
	return func(ctx context.Context) (*pgconn.PgConn, error) {
		if config != nil {
			return pgconn.ConnectConfig(ctx, config)
		}
		parts, err := first.Hijack() // nothing else gives the configuration
		if err != nil {
			return nil, err
		}
		config = parts.Config
		return pgconn.Construct(parts)
	}
}

package rescue

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// This file re-exports package wal, and the tracking of a node's writes from package bykey.

// StreamOptions says what to stream.
type StreamOptions = wal.StreamOptions

// Format translates the stream of another output plugin to pgoutput, for one stream.
type Format = wal.Format

// Stream is the source's decoded WAL, starting at the slot's position.
type Stream = wal.Stream

// OpenStream starts streaming a slot on a connection opened with replication=database.
func OpenStream(ctx context.Context, conn *pgconn.PgConn, opts StreamOptions) (*Stream, error) {
	return wal.OpenStream(ctx, conn, opts)
}

// OpenNext streams the changes after from that the stopped consumer of a slot would receive next. It reads a
// temporary copy of the slot.
func OpenNext(ctx context.Context, conn *pgconn.PgConn, from topology.LSN, opts StreamOptions) (*Stream, error) {
	return wal.OpenNext(ctx, conn, from, opts)
}

// Writes follows a node's WAL, and collects the rows that its local transactions write.
type Writes = bykey.Writes

// Wrote describes a node's last write to a row, as seen in its WAL.
type Wrote = bykey.Wrote

// Pending has the keys of rows that were written and not compared yet.
type Pending = bykey.Pending

// NewPending returns a Pending that holds at most limit rows.
func NewPending(limit int) *Pending { return bykey.NewPending(limit) }

// OpenWrites starts following the node's writes after the LSN from. To release WAL, it periodically replaces the replication
// connection by a new one with the same configuration.
func OpenWrites(
	ctx context.Context, replication, sql *pgconn.PgConn, from topology.LSN, opts StreamOptions, limit int, foreign func(origin string) bool,
) (_ *Writes, begins topology.LSN, err error) {
	return bykey.OpenWrites(ctx, andOthersLike(replication), sql, from, opts, limit, foreign)
}

// andOthersLike returns a Connect that returns first on its first call, and then opens new connections with
// the same configuration.
func andOthersLike(first *pgconn.PgConn) wal.Connect {
	var config *pgconn.Config
	return func(ctx context.Context) (*pgconn.PgConn, error) {
		if config != nil {
			return pgconn.ConnectConfig(ctx, config)
		}
		parts, err := first.Hijack() // the only way to get a connection's configuration
		if err != nil {
			return nil, err
		}
		config = parts.Config
		return pgconn.Construct(parts)
	}
}

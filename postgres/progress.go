package postgres

import (
	"context"

	"healer/topology"
)

const flushedSQL = "SELECT to_jsonb(pg_current_wal_flush_lsn())"

// FlushedLSN is pg_current_wal_flush_lsn(). It fails on a standby.
func (s *Server) FlushedLSN(ctx context.Context) (topology.LSN, error) {
	return s.lsn(ctx, flushedSQL)
}

// Flush makes the server flush all WAL written so far, including the asynchronous commits of apply workers, because only flushed
// WAL can be decoded. It does so by committing a transaction that changes no data, and returns the flush LSN after that commit.
func (s *Server) Flush(ctx context.Context) (topology.LSN, error) {
	var lsn topology.LSN
	err := s.Batch(ctx, Query{SQL: "BEGIN"}, Query{SQL: "SELECT pg_logical_emit_message(true, 'healer', '')"}, Query{SQL: "COMMIT"},
		Query{SQL: flushedSQL, Into: &lsn})
	return lsn, err
}

// Progress returns the remote commit LSN of the last transaction applied under a replication origin, or 0 if there is none. With
// flush it first ensures that the applied transactions are on disk, because apply workers commit asynchronously. The error has
// SQLSTATE 42704 if the origin does not exist.
func (s *Server) Progress(ctx context.Context, origin string, flush bool) (topology.LSN, error) {
	return s.lsn(ctx, "SELECT to_jsonb(coalesce(pg_replication_origin_progress($1, $2), '0/0'))", origin, flush)
}

// StandbySnapshot writes a snapshot of the running transactions to the WAL, so that logical slots can advance their restart_lsn.
func (s *Server) StandbySnapshot(ctx context.Context) error {
	return s.Exec(ctx, "SELECT pg_log_standby_snapshot()")
}

func (s *Server) lsn(ctx context.Context, sql string, args ...any) (topology.LSN, error) {
	var lsn topology.LSN
	err := s.JSON(ctx, &lsn, sql, args...)
	return lsn, err
}

package postgres

import (
	"context"

	"healer/topology"
)

// Decodes reports whether pgoutput can decode the WAL after the LSN from with the given publication. Before PostgreSQL 18,
// pgoutput fails at a change that is older than the publication. Decodes tests this on the first transaction, through a temporary
// copy of the slot.
func (s *Server) Decodes(ctx context.Context, slot string, from topology.LSN, publication string) (bool, error) {
	conn, err := s.source.Open(ctx, alone(nil))
	if err != nil {
		return false, s.wrap(ctx, err)
	}
	defer Hangup(conn.PgConn())
	var copied string
	err = conn.QueryRow(ctx, `SELECT a.slot_name
		FROM pg_copy_logical_replication_slot($1, 'healer_scan_' || pg_backend_pid() || '_s', true, 'pgoutput') c,
		pg_replication_slot_advance(c.slot_name, greatest(c.lsn, $2::pg_lsn)) a`, slot, from.String()).Scan(&copied)
	if err != nil {
		return false, s.wrap(ctx, err)
	}
	_, err = conn.Exec(ctx, `SELECT count(*) FROM pg_logical_slot_peek_binary_changes($1, NULL, 1,
		VARIADIC ARRAY['proto_version', '1', 'publication_names', quote_ident($2)] || `+AnyOrigin+`)`, copied, publication)
	if Is(err, "42704") {
		return false, nil // an error drops the copy
	}
	if err == nil {
		// Drop the copy now: the session ends asynchronously, which is too late for a caller that needs the last free slot.
		_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", copied)
	}
	return err == nil, s.wrap(ctx, err)
}

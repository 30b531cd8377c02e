package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/topology"
)

// Snapshot is the exported snapshot of a new slot. Transactions that committed up to the LSN At are visible in the snapshot,
// later ones are delivered by the slot, and none is in both.
type Snapshot struct {
	// Name is for SET TRANSACTION SNAPSHOT, and valid until Close.
	Name string
	At   topology.LSN
	conn *pgconn.PgConn
}

// Close releases the snapshot, so that no further transaction can import it. The slot remains.
func (s *Snapshot) Close() { Hangup(s.conn) }

// CreateSlotSnapshot creates a persistent logical slot and exports its snapshot. The
// server first waits for every running transaction; if ctx ends before that, no slot
// remains.
func (s *Server) CreateSlotSnapshot(ctx context.Context, name, plugin string) (*Snapshot, error) {
	conn, err := s.Replication(ctx)
	if err != nil {
		return nil, err
	}
	made, err := pglogrepl.CreateReplicationSlot(ctx, conn, name, plugin, pglogrepl.CreateReplicationSlotOptions{
		Mode: pglogrepl.LogicalReplication, SnapshotAction: "EXPORT_SNAPSHOT",
	})
	if err != nil {
		Hangup(conn)
		return nil, s.wrap(ctx, err)
	}
	at, err := topology.ParseLSN(made.ConsistentPoint)
	if err != nil {
		Hangup(conn)
		return nil, fmt.Errorf("%s: slot %s: %w", s.name, name, err)
	}
	return &Snapshot{Name: made.SnapshotName, At: at, conn: conn}, nil
}

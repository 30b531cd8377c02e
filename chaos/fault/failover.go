package fault

import (
	"context"

	"healer/internal/concurrent/beat"
)

// Standby is how the physical standby of a node is set up.
type Standby string

// The set-ups. All but Plain need PostgreSQL 17 or later.
const (
	// Plain has none of its primary's slots.
	Plain Standby = "plain"
	// WithSlots keeps the failover slots, and other nodes may get ahead of it.
	WithSlots Standby = "slots"
	// Synchronized keeps them too, and no other node gets what it lacks.
	Synchronized Standby = "synchronized"
)

// Primary is a Server that may have a physical standby.
type Primary interface {
	// CutStandby lets the standby get nothing more, and returns its database; false if there is none.
	CutStandby() (Database, bool)
	// PromoteStandby puts the standby in the place of the server, which is down.
	PromoteStandby(ctx context.Context) error
}

// failover lets the standby fall behind, and kills its primary. It is promoted when the fault is healed.
func failover(ctx context.Context, s Server, a *Active) error {
	var standby Database
	primary, ok := s.(Primary)
	if ok {
		standby, ok = primary.CutStandby()
	}
	if !ok {
		return Unable(a.Node+" has no standby", "use backup_restore")
	}
	if !beat.Sleep(ctx, a.Fault.Delay) { // the clients write meanwhile
		return context.Cause(ctx)
	}
	written, err := end(ctx, a.db())
	if err != nil {
		return err
	}
	a.onHeal(primary.PromoteStandby)
	if err := s.Kill(ctx); err != nil {
		return err
	}
	lacks, err := awaitRow(ctx, standby, `select (`+quote(written)+`::pg_lsn - pg_last_wal_receive_lsn())::text`, "the standby has no position")
	return a.prove(err, "the primary is killed, and its standby lacks %s bytes of WAL", lacks)
}

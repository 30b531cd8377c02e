package fault

import (
	"context"
	"fmt"
	"strings"
)

// givenUpSQL has a row if a node reads from no slot of the mesh, under its first name or that which a rebuild gives it.
const givenUpSQL = `select '' where not exists (select from pg_replication_slots
	where slot_name = %s or slot_name ~ ('_mesh_.*_' || %s || '_m$'))`

// ballastSQL writes WAL that no subscription gets, until the slots that are not read hold back more than a scenario allows.
const ballastSQL = `select pg_logical_emit_message(false, 'healer chaos', repeat('x', 1 << 20)) from generate_series(1, %d)`

// SlotLimitMiB is the slots.max_bytes that agents need for a long absence.
const SlotLimitMiB = 32

// longAbsence loses a host for as much WAL as a long time would write.
func longAbsence(ctx context.Context, a *Active) error {
	if err := nodeKill(ctx, a); err != nil {
		return err
	}
	survivors := a.peers()
	for _, n := range survivors {
		if err := a.world.SQL(n).Exec(ctx, fmt.Sprintf(ballastSQL, SlotLimitMiB+1)); err != nil {
			return err
		}
	}
	for _, n := range survivors {
		sql := fmt.Sprintf(givenUpSQL, quote(a.world.Slot(n, a.Node, false)), quote(a.Node))
		if _, err := awaitRow(ctx, a.world.SQL(n), sql, n+" still has a slot for it"); err != nil {
			return err
		}
	}
	a.Proof = strings.Join(survivors, " and ") + " have given up its slots"
	return nil
}

// provisioner is a world that can give a host that is down new disks.
type provisioner interface{ Provision(node string) error }

func nodeWipe(ctx context.Context, p provisioner, a *Active) error {
	if err := nodeKill(ctx, a); err != nil {
		return err
	}
	return a.prove(p.Provision(a.Node), "its server is a new one, and its agent has no files")
}

package fault

import (
	"context"
	"fmt"
	"strings"
)

// unreadSQL selects the slots of the mesh from which a node reads, under their first name or that which a rebuild gives them.
const unreadSQL = `select slot_name::text from pg_replication_slots where slot_name = %s or slot_name ~ ('_mesh_.*_' || %s || '_m$')`

// ballastSQL writes WAL that no subscription gets, until the slots that are not read hold back more than a scenario allows.
const ballastSQL = `select pg_logical_emit_message(false, 'healer chaos', repeat('x', 1 << 20)) from generate_series(1, %d)`

// SlotLimitMiB is the slots.max_bytes that agents need for a long absence.
const SlotLimitMiB = 32

// longAbsence loses a host for as much WAL as a long time would write.
func longAbsence(ctx context.Context, w World, f Fault, a *Active) error {
	if err := nodeKill(ctx, w, f, a); err != nil {
		return err
	}
	survivors := f.others(w.Nodes())
	for _, n := range survivors {
		if err := w.SQL(n).Exec(ctx, fmt.Sprintf(ballastSQL, SlotLimitMiB+1)); err != nil {
			return err
		}
	}
	for _, n := range survivors {
		if err := await(ctx, func() error {
			left, err := w.SQL(n).Texts(ctx, fmt.Sprintf(unreadSQL, quote(w.Slot(n, f.Node, false)), quote(f.Node)))
			if err == nil && len(left) > 0 {
				err = fmt.Errorf("%s still has slot %s", n, left[0])
			}
			return err
		}); err != nil {
			return err
		}
	}
	a.Proof = strings.Join(survivors, " and ") + " have given up its slots"
	return nil
}

// provisioner is a world that can give a host that is down new disks.
type provisioner interface{ Provision(node string) error }

func nodeWipe(ctx context.Context, w World, f Fault, a *Active) error {
	p, can := w.(provisioner)
	if !can {
		return Unable("no host can be provisioned again", "use a local cluster with `primary: true`")
	}
	if err := nodeKill(ctx, w, f, a); err != nil {
		return err
	}
	a.Proof = "its server is a new one, and its agent has no files"
	return p.Provision(f.Node)
}

package engine

import (
	"context"
	"slices"

	"healer/topology"
)

// blockingSQL selects the logical slots that may block pg_upgrade. It selects none on a server with a standby's slot, because a
// temporary replacement would not survive a switchover.
const blockingSQL = `SELECT coalesce(jsonb_agg(slot_name), '[]') FROM pg_replication_slots
	WHERE NOT temporary AND wal_status <> 'lost' AND confirmed_flush_lsn IS NOT NULL
		AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary)`

// UpgradeBlockers returns the node's recovery and history slots that must be made temporary for pg_upgrade. pg_upgrade refuses
// a server with a slot that has not consumed all changes, and these slots lag on purpose.
func (e *Engine) UpgradeBlockers(ctx context.Context, node string) (names []string, _ error) {
	s, err := e.server(node)
	if err == nil {
		err = s.JSON(ctx, &names, blockingSQL)
	}
	ours := e.slotNames(node)
	return slices.DeleteFunc(names, func(name string) bool {
		return ours[name].Kind != topology.SlotRecovery && ours[name].Kind != topology.SlotHistory
	}), err
}

// AcceptUpgrade accepts a server that has been through pg_upgrade as the same node, and records that all its rows must be
// compared. It is safe to repeat, because the record that it has lost no transactions, which completes the operation, is created
// last.
func (e *Engine) AcceptUpgrade(ctx context.Context, obs topology.Observation, node string) error {
	upgraded, _ := obs.Node(node)
	for _, n := range obs.Nodes {
		if _, reads := n.From(node); !reads {
			continue
		}
		if err := e.Owe(ctx, n.Name, node, node); err != nil {
			return err
		}
		if fence, fenced := n.FenceOf(node); fenced {
			if err := e.rename(ctx, n.Name, fence, upgraded.Identity, true); err != nil {
				return err
			}
		}
	}
	return e.MarkProven(ctx, node, upgraded.Identity)
}

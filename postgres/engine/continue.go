package engine

import (
	"context"

	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// Continuing is a Dialect whose subscriptions can continue from a new slot, even at a lower LSN than before, because their
// position is stored only in their replication origin.
type Continuing interface {
	// Copies returns a query, with a JSON result, for the number of tables of subscription $1 that are not ready (srsubstate is
	// not 'r'). Those are the tables whose initial copy is pending or running, and those that have been copied but are still
	// waiting for the worker to reach a certain LSN of the provider. If the provider's WAL has restarted at a lower LSN, the
	// worker may never reach it, and the changes of the waiting tables are skipped meanwhile.
	Copies() string
}

// Remade is a Dialect whose subscriptions keep more state, and so must be recreated before they can continue from a new slot.
type Remade interface {
	// Remake returns a statement that recreates a subscription with the same settings. The new subscription is disabled, waits
	// for no initial copy, and has no slot.
	Remake(name string) string
}

// MayContinue reports whether Continue is enough to resume replication from the provider: the node must have a subscription
// that includes every table that the provider sends.
func (e *Engine) MayContinue(ctx context.Context, node, provider string) (bool, error) {
	s, sub, err := e.subscriptionTo(ctx, node, provider)
	if postgres.Is(err, "no_subscription") {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return false, err
	}
	copies := sub.Unready
	switch d := t.Dialect.(type) {
	case Remade:
	case Continuing:
		err = s.JSON(ctx, &copies, d.Copies(), int64(sub.ID))
	default:
		return false, nil
	}
	if err != nil || copies > 0 || sub.Slot == "" {
		return false, err
	}
	known, err := e.tablesOf(ctx, s, sub.ID)
	if err != nil {
		return false, err
	}
	sent, err := e.sends(ctx, provider, sub.Publications)
	return err == nil && len(without(sent.tableNames(), known.Ready)) == 0, err
}

// RenewSlot drops and recreates, on the provider, the slot from which the node's subscription reads.
func (e *Engine) RenewSlot(ctx context.Context, provider, node string) (topology.Slot, error) {
	from, there, err := e.at(ctx, provider)
	if err != nil {
		return topology.Slot{}, err
	}
	s, sub, err := e.subscriptionTo(ctx, node, provider)
	if err != nil {
		return topology.Slot{}, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return topology.Slot{}, err
	}
	options := postgres.SlotOptions{Plugin: t.output()}
	if t.Decodable() {
		set, err := settingsOf(ctx, s, sub.ID)
		if err != nil {
			return topology.Slot{}, err
		}
		// The worker requests two_phase only while that setting is pending. Once it is enabled, the slot itself must have it.
		options.TwoPhase, options.Failover = set.TwoPhase == "e", set.Failover && there.version >= 170000
	}
	if d, must := t.Dialect.(Remade); must {
		if err := s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error { return t.replace(ctx, tx, sub.Name, d.Remake(sub.Name)) }); err != nil {
			return topology.Slot{}, err
		}
		// Until its slot exists, the new subscription may be identifiable only by its name.
		sub, err = e.named(ctx, s, sub.Name)
		if err != nil {
			return topology.Slot{}, err
		}
	}
	if err := from.DropSlot(ctx, sub.Slot, false); err != nil {
		return topology.Slot{}, err
	}
	if err := from.CreateSlotWith(ctx, sub.Slot, options); err != nil {
		return topology.Slot{}, err
	}
	slot, _, err := from.Slot(ctx, sub.Slot)
	return slot, err
}

// Continue sets a disabled subscription's progress to from, whatever it was before, enables the subscription and removes the
// records that Healer had disabled it. The node must already have all of the provider's changes up to from.
func (e *Engine) Continue(ctx context.Context, node string, sub topology.Subscription, from topology.LSN) error {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	// Outside the transaction, because a rollback would not undo it.
	if err := s.Exec(ctx, "SELECT pg_replication_origin_advance($1, $2::pg_lsn)", sub.Origin, from.String()); err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		marks, err := postgres.LockMarks(ctx, tx, mark.FencesOf(s.Database(), sub.ID))
		if err != nil {
			return err
		}
		now, err := lookup(ctx, tx, t, sub.ID)
		if err != nil {
			return err
		}
		if !now.exists {
			return noSubscription(s, sub)
		}
		if err := dropMarksOf(ctx, tx, s, sub.ID, marks); err != nil || now.enabled {
			return err
		}
		return postgres.DDL(ctx, tx, t.Enable(now.name))
	})
}

package engine

import (
	"context"
	"errors"

	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// Continuing is a Dialect whose subscriptions can read on from a new slot, also from a lower position than
// before: nothing but the progress of their origins says where they are.
type Continuing interface {
	// Copies is a query for the number of tables of subscription $1 that still wait for a position of the
	// provider's log since their initial copy, as JSON. In a log that was begun anew it may never come, and until
	// then their changes are skipped.
	Copies() string
}

// Remade is a Dialect whose subscriptions can do so too, once they are made anew: they remember more.
type Remade interface {
	// Remake is a statement that makes a subscription anew, with its settings. The new one is disabled and waits
	// for no copy, and its slot is gone.
	Remake(name string) string
}

// MayContinue reports whether Continue is enough to let the node read from the provider: it has a
// subscription with every table that the provider sends.
func (e *Engine) MayContinue(ctx context.Context, node, provider string) (bool, error) {
	s, sub, err := e.reading(ctx, node, provider)
	var fault *topology.Fault
	if errors.As(err, &fault) && fault.Code == "no_subscription" {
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

// RenewSlot makes a new slot at the provider in place of the one from which the node's subscription reads.
func (e *Engine) RenewSlot(ctx context.Context, provider, node string) (topology.Slot, error) {
	from, there, err := e.at(ctx, provider)
	if err != nil {
		return topology.Slot{}, err
	}
	s, sub, err := e.reading(ctx, node, provider)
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
		// The worker asks for prepared transactions only while that is pending. Afterwards the slot has to know.
		options.TwoPhase, options.Failover = set.TwoPhase == "e", set.Failover && there.version >= 170000
	}
	if d, must := t.Dialect.(Remade); must {
		if err := s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error { return t.replace(ctx, tx, sub.Name, d.Remake(sub.Name)) }); err != nil {
			return topology.Slot{}, err
		}
		// Until its slot is there, nothing but the name may show which one it is.
		if sub, err = e.named(ctx, s, sub.Name); err != nil {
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

// Continue enables a subscription that is disabled, and removes its fence marks: all changes of the provider up
// to from are there already, whatever its progress was before.
func (e *Engine) Continue(ctx context.Context, node string, sub topology.Subscription, from topology.LSN) error {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	// Not in the transaction, because a rollback would not reset the position.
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

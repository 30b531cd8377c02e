package fault

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"healer/internal/concurrent/beat"
)

// nodeLimit is how long one node may take over its part of a change, before the next has its turn.
const nodeLimit = 2 * time.Second

// roll runs statements on one node after the other, each in a transaction of its own, as a migration
// tool does. A node that fails gets them when the fault is healed, so they must bear repeating.
func (a *Active) roll(ctx context.Context, what string, statements ...string) error {
	left := slices.Clone(a.world.Nodes())
	rand.Shuffle(len(left), func(i, j int) { left[i], left[j] = left[j], left[i] }) //nolint:gosec // dice
	round := func(ctx context.Context, delay time.Duration) error {
		var errs []error
		left = slices.DeleteFunc(left, func(n string) bool {
			if len(errs) > 0 {
				beat.Sleep(ctx, delay)
			}
			ctx, cancel := context.WithTimeout(ctx, nodeLimit)
			defer cancel()
			err := execAll(ctx, a.world.SQL(n), statements...)
			errs = append(errs, err)
			return err == nil
		})
		return errors.Join(errs...)
	}
	a.onHeal(func(ctx context.Context) error { return await(ctx, func() error { return round(ctx, 0) }) })
	order := fmt.Sprint(left)
	err := round(ctx, a.Fault.Delay)
	if len(left) == len(a.world.Nodes()) {
		return fmt.Errorf("%w: no node accepted it: %w", ErrMoot, err)
	}
	a.Proof = what + " on " + order
	if len(left) > 0 {
		a.Proof += fmt.Sprintf(", but on %v only later", left)
	}
	return nil
}

func execAll(ctx context.Context, db Database, statements ...string) error {
	for _, sql := range statements {
		if err := db.Exec(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}

// politely makes a statement give up its place in the queue for a lock, where it holds up everybody.
func politely(sql string) string { return `set lock_timeout = '1s'; ` + sql }

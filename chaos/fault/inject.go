package fault

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// injection makes a fault. It records each step in a before it continues, so that the
// fault can be healed in the middle of an injection.
type injection func(ctx context.Context, w World, f Fault, a *Active) error

// Active is a fault that was injected, completely or in part.
type Active struct {
	Fault Fault
	// Proof says how it was verified that the fault took effect.
	Proof string
	// Node is the affected node, if the fault itself does not name it.
	Node string
	// Planted are the rows that it has changed silently: table and key.
	Planted []string
	// Rewritten is the table whose rows it has given new commit timestamps.
	Rewritten string

	undo []func(context.Context) error
}

// Inject makes a fault in a world. Active is never nil: if Inject fails, the part that
// was made still has to be healed.
func Inject(ctx context.Context, w World, f Fault) (*Active, error) {
	a := &Active{Fault: f, Node: f.Node}
	if errs := f.Check(w.Nodes()); len(errs) > 0 {
		return a, errors.Join(errs...)
	}
	k, _ := f.Kind.entry()
	if err := k.inject(ctx, w, f, a); err != nil {
		return a, fmt.Errorf("%s: %w", f, err)
	}
	if a.Proof == "" {
		return a, fmt.Errorf("%s: cannot confirm that the fault took effect", f)
	}
	return a, nil
}

// Heal ends the fault, undoing the last step first. If it is called again, it repeats
// what failed.
func (a *Active) Heal(ctx context.Context) error {
	for len(a.undo) > 0 {
		last := a.undo[len(a.undo)-1]
		if err := last(ctx); err != nil {
			return fmt.Errorf("cannot undo the fault %q: %w", a.Fault, err)
		}
		a.undo = a.undo[:len(a.undo)-1]
	}
	return nil
}

// onHeal adds the function that undoes the last step.
func (a *Active) onHeal(undo func(context.Context) error) { a.undo = append(a.undo, undo) }

// await polls until the condition holds or ctx ends; its error is the last one of the
// condition.
func await(ctx context.Context, cond func() error) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		err := cond()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(err, context.Cause(ctx))
		case <-tick.C:
		}
	}
}

// command runs a program of the user.
func command(ctx context.Context, w World, f Fault, a *Active) error {
	a.onHeal(func(ctx context.Context) error { return w.Command(ctx, f.Undo) })
	if err := w.Command(ctx, f.Run); err != nil {
		return err
	}
	a.Proof = "the program's exit code is 0"
	return nil
}

package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"healer/internal/concurrent/beat"
)

// injection makes a fault. It records each step in a before it continues, so that the
// fault can be healed in the middle of an injection.
type injection func(ctx context.Context, a *Active) error

// having makes an injection that first gets its target, or whatever else it needs of the world.
func having[T any](get func(*Active) (T, error), do func(context.Context, T, *Active) error) injection {
	return func(ctx context.Context, a *Active) error {
		target, err := get(a)
		if err != nil {
			return err
		}
		return do(ctx, target, a)
	}
}

// ability gets a world that can do more than others; the reason and the remedy are for those.
func ability[T any](reason, remedy string) func(*Active) (T, error) {
	return func(a *Active) (T, error) {
		able, can := a.world.(T)
		if !can {
			return able, Unable(reason, remedy)
		}
		return able, nil
	}
}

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

	world World
	undo  []func(context.Context) error
}

// Inject makes a fault in a world. Active is never nil: if Inject fails, the part that
// was made still has to be healed.
func Inject(ctx context.Context, w World, f Fault) (*Active, error) {
	a := &Active{Fault: f, Node: f.Node, world: w}
	if errs := f.Check(w.Nodes()); len(errs) > 0 {
		return a, errors.Join(errs...)
	}
	k, _ := f.Kind.entry()
	if err := k.inject(ctx, a); err != nil {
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
	for err := cond(); err != nil; err = cond() {
		if !beat.Sleep(ctx, 10*time.Millisecond) {
			return errors.Join(err, context.Cause(ctx))
		}
	}
	return nil
}

// awaitRow repeats a query until it has a row, and returns that. The error says what its absence means.
func awaitRow(ctx context.Context, db Database, sql, absence string) (row string, err error) {
	err = await(ctx, func() error {
		rows, err := db.Texts(ctx, sql)
		if err != nil || len(rows) == 0 {
			return cmp.Or(err, errors.New(absence))
		}
		row = rows[0]
		return nil
	})
	return row, err
}

// prove records the proof, unless the last step of the injection has failed.
func (a *Active) prove(last error, format string, args ...any) error {
	if last == nil {
		a.Proof = fmt.Sprintf(format, args...)
	}
	return last
}

// moot marks an error as that of a fault whose target is gone, or in the hands of another fault.
func moot(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrMoot, err)
}

// db is the database of the fault's node.
func (a *Active) db() Database { return a.world.SQL(a.Fault.Node) }

// peers returns the nodes that the fault is about, beside its own.
func (a *Active) peers() []string { return a.Fault.others(a.world.Nodes()) }

// command runs a program of the user.
func command(ctx context.Context, a *Active) error {
	a.onHeal(func(ctx context.Context) error { return a.world.Command(ctx, a.Fault.Undo) })
	return a.prove(a.world.Command(ctx, a.Fault.Run), "the program's exit code is 0")
}

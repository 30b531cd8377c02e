package fault

import (
	"context"
	"fmt"
)

// releaser is a World with an application whose releases migrate one node.
type releaser interface {
	Release(ctx context.Context, node string) (what string, err error)
}

// releaseQueue is one whose migration tool repeats each release until it has committed, however long other faults last.
type releaseQueue interface {
	QueueRelease(node string) error
}

func deploy(ctx context.Context, w World, f Fault, a *Active) error {
	if tool, ok := w.(releaseQueue); ok {
		a.Proof = "the next release is due on " + f.Node
		return tool.QueueRelease(f.Node)
	}
	app, ok := w.(releaser)
	if !ok {
		return Unable("there is no application", "add hands_off: true")
	}
	what, err := app.Release(ctx, f.Node)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrMoot, err) // another fault has the server
	}
	a.Proof = f.Node + " has committed " + what
	return nil
}

package fault

import "context"

// releaser is a World with an application whose releases migrate one node.
type releaser interface {
	Release(ctx context.Context, node string) (what string, err error)
}

// releaseQueue is one whose migration tool repeats each release until it has committed, however long other faults last.
type releaseQueue interface {
	QueueRelease(node string) error
}

func deploy(ctx context.Context, a *Active) error {
	if tool, ok := a.world.(releaseQueue); ok {
		a.Proof = "the next release is due on " + a.Node
		return tool.QueueRelease(a.Node)
	}
	app, ok := a.world.(releaser)
	if !ok {
		return Unable("there is no application", "add hands_off: true")
	}
	what, err := app.Release(ctx, a.Node)
	return a.prove(moot(err), "%s has committed %s", a.Node, what) // another fault may have the server
}

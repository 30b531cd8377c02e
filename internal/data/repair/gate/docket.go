package gate

import (
	"context"

	"healer/topology"
)

// Docket keeps the duplicates whose decision is put off, so that replication can go on meanwhile. A Gate may be one.
type Docket interface {
	// Defers reports whether the cluster file asks for that. Merged are the tables whose duplicates are always one thing.
	Defers() bool
	Merged() []topology.TableName
	// Defer returns when the rows are marked on the node that leaves one of each two out. It is false, and marks none, if
	// some cannot be.
	Defer(ctx context.Context, node string, all ...topology.Duplicate) (bool, error)
	// Deferred returns the rows in which the nodes are meant to differ. Nobody else may repair these.
	Deferred(ctx context.Context, nodes []string) ([]topology.Duplicate, error)
	// ShowsDeferred reports whether a comparison lists them among its differences.
	ShowsDeferred() bool
}

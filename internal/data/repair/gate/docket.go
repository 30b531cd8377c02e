package gate

import (
	"context"

	"healer/topology"
)

// Docket records the duplicates whose resolution is postponed so that replication can continue. A Gate may implement it.
type Docket interface {
	// Defers reports whether the configuration file asks for duplicates to be postponed. Merged returns the tables in which
	// two duplicates always describe the same thing, and are combined.
	Defers() bool
	Merged() []topology.TableName
	// Defer records the duplicates on the server that skips one row of each pair. If some cannot be recorded, it records none and
	// returns false.
	Defer(ctx context.Context, node string, all ...topology.Duplicate) (bool, error)
	// Deferred returns the postponed duplicates. The nodes are meant to differ in these rows, and no other repair may touch them.
	Deferred(ctx context.Context, nodes []string) ([]topology.Duplicate, error)
	// ShowsDeferred reports whether a comparison lists postponed duplicates among its differences.
	ShowsDeferred() bool
}

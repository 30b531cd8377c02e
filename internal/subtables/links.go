// Package subtables finds the tables whose changes a subscription does not deliver. It can refresh the subscription, and end
// initial table copies that keep failing.
package subtables

import (
	"errors"

	"healer/internal/setup/engines"
	"healer/postgres/engine"
	"healer/topology"
)

// ByHand returns instructions for creating a subscription by hand, for a node that replicates with an extension (pglogical or
// Spock).
func ByHand(n topology.NodeState, name string) string {
	var f *topology.Fault
	if _, err := engines.Dialect(n.Engine).Create(engine.Link{Name: name}); errors.As(err, &f) {
		return f.Hint
	}
	return "follow the documentation of " + n.Engine
}

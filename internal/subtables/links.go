// Package subtables finds the tables whose changes do not pass a subscription, and refreshes it or ends their failing copies.
package subtables

import (
	"errors"

	"healer/internal/setup/engines"
	"healer/postgres/engine"
	"healer/topology"
)

// ByHand is the remedy for a subscription that an extension has people make.
func ByHand(n topology.NodeState, name string) string {
	var f *topology.Fault
	if _, err := engines.Dialect(n.Engine).Create(engine.Link{Name: name}); errors.As(err, &f) {
		return f.Hint
	}
	return "as " + n.Engine + " documents it"
}

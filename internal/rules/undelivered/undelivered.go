// Package undelivered finds the changes that wait in a slot until an operator acts. Rows must not be repaired
// meanwhile: a row that a repair inserts would make the apply worker fail later.
package undelivered

import (
	"fmt"
	"strings"

	"healer/topology"
)

// Among explains the first link between the nodes that may have such changes. Both results are empty if there is none.
func Among(nodes []topology.NodeState) (why, remedy string) {
	for _, to := range nodes {
		for _, from := range nodes {
			if why, remedy := On(from, to); why != "" {
				return why, remedy
			}
		}
	}
	return "", ""
}

// On is like Among, for one link.
func On(from, to topology.NodeState) (why, remedy string) {
	sub, reads := to.From(from.Name)
	_, unknown := to.UnknownTo(from.Name)
	switch {
	case from.Name == to.Name, unknown, sub.Enabled, sub.Halted, sub.TakenOver():
		return "", ""
	case reads:
		return fmt.Sprintf("subscription %s on %s is disabled", sub.Name, to.Name), "on " + to.Name + ": " + sub.Enable
	}
	// A subscription can be dropped without its slot, and created again. Agents may no longer know whose slot that is.
	var kept []string
	for _, s := range from.Slots {
		its := s.Kind == topology.SlotMesh && s.To == to.Name
		unclaimed := s.Kind == topology.SlotForeign && !s.Active
		if Readable(s) && (its || unclaimed) {
			kept = append(kept, s.Name)
		}
	}
	if len(kept) == 0 {
		return "", ""
	}
	return fmt.Sprintf("%s does not subscribe to %s, whose slot %s may have changes for it", to.Name, from.Name, strings.Join(kept, " or ")),
		"create the subscription again: healer doctor prints the statements"
}

// Readable reports whether the slot can still deliver changes.
func Readable(s topology.Slot) bool { return s.WALStatus != "lost" }

package health

import (
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// unreadSlots reports each logical slot on the node that is inactive, is not one that agents maintain, and belongs to no node's
// subscription. It reports nothing while some node has no known subscription to this one or is being rebuilt, because the slot
// may belong to that node.
func unreadSlots(f Facts, n topology.NodeState) (out []Finding) {
	obs := f.Observation
	var used []string
	for _, other := range obs.Nodes {
		if _, reads := other.From(n.Name); !reads && other.Name != n.Name || obs.Rebuilding(other.Name) {
			return nil
		}
		for _, sub := range other.Subscriptions {
			if sub.Provider == n.Name || sub.Provider == "" {
				used = append(used, sub.Slot)
			}
		}
	}
	// A newly added node has subscriptions and recovery slots before it is in every agent's configuration file.
	stranger := slices.ContainsFunc(n.Subscriptions, func(sub topology.Subscription) bool { return sub.Provider == "" })
	for _, s := range n.Slots {
		if stranger && strings.HasPrefix(s.Name, "spock_") && strings.Contains(s.Name, "_recovery_") {
			continue
		}
		if s.Active || s.Kind != topology.SlotMesh && s.Kind != topology.SlotForeign || slices.Contains(used, s.Name) {
			continue
		}
		out = append(out, codes.New(topology.FindingSlotUnread).On(n.Name).
			Remedyf("unless a consumer outside the cluster needs it, on %s: SELECT pg_drop_replication_slot(%s)",
				n.Name, postgres.Literal(s.Name)).
			Reportf(Warning, "slot %q is inactive and belongs to no node's subscription: it retains %s of WAL",
				s.Name, topology.SizeText(s.RetainedBytes)))
	}
	return out
}

package health

import (
	"maps"
	"slices"

	"healer/internal/codes"
	"healer/internal/subtables"
	"healer/topology"
)

// applyWorkers checks that the node's subscriptions apply changes.
func applyWorkers(f Facts, n topology.NodeState) (out []Finding) {
	for _, peer := range f.Observation.Nodes {
		sub, reads := n.From(peer.Name)
		_, fenced := n.FenceOf(peer.Name)
		flow, stopped := f.stopped(peer.Name, n.Name)
		switch {
		case !reads:
		case fenced:
			out = append(out, codes.New("fenced").On(n.Name).Reportf(Info, "Healer has disabled the subscription of "+
				"%s to %s until %[2]s rejoins", n.Name, peer.Name))
		case !sub.Enabled: // the engine reports disabled subscriptions
		case stopped:
			out = append(out, codes.New("link_stopped").On(n.Name).Remedy(flow.Cause.Remedy).
				Reportf(Blocking, "%s", flow.Problem()))
		case sub.Worker == topology.WorkerNone:
			out = append(out, codes.New("no_worker").On(n.Name).
				Remedyf("see the PostgreSQL log of %s for the table or column at which the worker fails; "+
					"only if the log says that no worker is free, raise %s", n.Name, workers(n)).
				Reportf(Warning, "subscription %q has no running apply worker", sub.Name))
		}
	}
	return out
}

// stopped returns a link's flow if an agent has found that the link delivers nothing. A single observation cannot show that.
func (f Facts) stopped(provider, subscriber string) (topology.Flow, bool) {
	for _, name := range slices.Sorted(maps.Keys(f.Agents)) {
		if flow, ok := f.Agents[name].Links.Stopped().Of(provider, subscriber); ok {
			return flow, true
		}
	}
	return topology.Flow{}, false
}

// workers is the setting that limits the number of apply workers.
func workers(n topology.NodeState) string {
	if n.Engine == "" {
		return "max_logical_replication_workers"
	}
	return "max_worker_processes"
}

// feedingSlots checks that each subscription's slot exists and has not lost its WAL.
func feedingSlots(f Facts, n topology.NodeState) []Finding {
	var out []Finding
	for _, sub := range n.Subscriptions {
		provider, ok := f.Observation.Node(sub.Provider)
		if _, unread := provider.Unread(); unread || !ok || !provider.Reachable || sub.Slot == "" {
			continue
		}
		i := slices.IndexFunc(provider.Slots, func(s topology.Slot) bool { return s.Name == sub.Slot })
		switch {
		case i < 0:
			out = append(out, codes.New("slot_missing").On(n.Name).Remedy(newSlot(n, provider)).
				Reportf(Blocking, "slot %q on %s, used by subscription %q, no longer exists: "+
					"the changes that it retained cannot be sent", sub.Slot, provider.Name, sub.Name))
		case provider.Slots[i].WALStatus == "lost":
			out = append(out, codes.New("slot_lost").On(n.Name).Remedy(newSlot(n, provider)).
				Reportf(Blocking, "slot %q on %s, used by subscription %q, has lost its WAL",
					sub.Slot, provider.Name, sub.Name))
		}
	}
	return out
}

// newSlot is the remedy for a subscription without a usable slot.
func newSlot(n, provider topology.NodeState) string {
	switch {
	case len(provider.Subscriptions) == 0: // the provider was replaced by an empty server
		return rebuild(provider)
	case n.Engine != "":
		return rebuild(n)
	default:
		return "healer link heal --dry-run"
	}
}

// rebuild is the remedy for a node that has permanently lost changes.
func rebuild(n topology.NodeState) string {
	if n.Engine == "" {
		return "healer node rebuild " + n.Name + " --dry-run"
	}
	return "reload the data of " + n.Name + " from another node: " + subtables.ByHand(n, "...")
}

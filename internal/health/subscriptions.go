package health

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/subtables"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// Unsubscribed returns the links for which no subscription is known. It omits links that Healer has fenced, those of a node that
// is being rebuilt, and those to a node whose subscriptions could not be read.
func Unsubscribed(obs topology.Observation) (out []planner.Direction) {
	for _, n := range obs.Nodes {
		if _, unread := n.Unread(); unread || !n.Reachable || obs.Rebuilding(n.Name) {
			continue
		}
		for _, peer := range obs.Names() {
			_, reads := n.From(peer)
			if _, fenced := n.FenceOf(peer); peer != n.Name && !reads && !fenced && !obs.Rebuilding(peer) {
				out = append(out, planner.Direction{Provider: peer, Subscriber: n.Name})
			}
		}
	}
	return out
}

// unsubscribed lists the providers to which the node should have a subscription but has no known one.
func (f Facts) unsubscribed(node string) (providers []string) {
	for _, link := range Unsubscribed(f.Observation) {
		if link.Subscriber == node && !f.Tolerated[link] {
			providers = append(providers, link.Provider)
		}
	}
	return providers
}

// subscriptions checks that the node subscribes to every other. The engine reports a disabled subscription.
func subscriptions(f Facts, n topology.NodeState) (out []Finding) {
	providers := f.unsubscribed(n.Name)
	if len(providers) > 0 && !n.ProvidersKnown() {
		return unknownProviders(n, Blocking, "it may be "+strings.Join(providers, " or ")+"; if that node fails, "+
			"Healer cannot recover its missing transactions here")
	}
	for _, name := range providers {
		peer, _ := f.Observation.Node(name)
		out = append(out, codes.New(topology.FindingLinkMissing).On(n.Name).Remedy(subscribe(n, peer, f.Observation)).
			Reportf(Blocking, "%s does not subscribe to %s: if %s fails, "+
				"Healer cannot tell which of its transactions are missing here", n.Name, name, name))
	}
	return out
}

// foreignSubscriptions reports subscriptions whose provider is unknown and cannot be a node of the cluster.
func foreignSubscriptions(f Facts, n topology.NodeState) []Finding {
	if len(f.unsubscribed(n.Name)) > 0 {
		return nil
	}
	return unknownProviders(n, Warning, "Healer ignores this subscription")
}

func unknownProviders(n topology.NodeState, s Severity, consequence string) (out []Finding) {
	for _, sub := range n.Subscriptions {
		if sub.Provider == "" {
			out = append(out, codes.New(topology.FindingLinkUnknown).On(n.Name).
				Remedy("no action needed if the publisher is outside the cluster; otherwise enable the subscription "+
					"and start the publisher, so that Healer can identify the connection").
				Reportf(s, "cannot tell which node is the publisher of subscription %q: %s", sub.Name, consequence))
		}
	}
	return out
}

// subscribe returns the remedy for a missing subscription. A new subscription only receives new commits, so the rows must be
// compared to find what was missed. A slot left by the old subscription must be dropped, because it retains WAL and occupies the
// name.
func subscribe(n, peer topology.NodeState, obs topology.Observation) string {
	name := n.Name + "_from_" + peer.Name
	compare := "then, for the changes that " + n.Name + " has missed: healer verify --repair --dry-run"
	// --source deletes on all nodes the rows that the source lacks, and a node that nobody subscribes to may be new and empty.
	if slices.ContainsFunc(obs.Nodes, func(o topology.NodeState) bool { _, reads := o.From(peer.Name); return reads }) {
		compare += " --source " + peer.Name
	}
	if n.Engine != "" {
		return subtables.ByHand(n, name) + "; " + compare
	}
	for _, o := range []topology.NodeState{n, peer} {
		if len(obs.Nodes) > 2 && isNew(o, obs) {
			return "healer node add " + o.Name + " --dry-run"
		}
	}
	var steps []string
	for _, s := range peer.Slots {
		if !s.Active && (s.Name == name || (s.Kind == topology.SlotMesh && s.To == n.Name)) {
			steps = append(steps, fmt.Sprintf("on %s: SELECT pg_drop_replication_slot(%s)", peer.Name, postgres.Literal(s.Name)))
		}
	}
	publications, like := "...", ""
	for _, other := range obs.Nodes {
		if sub, ok := other.From(peer.Name); ok && like == "" && len(sub.Publications) > 0 {
			publications, like = identifiers(sub.Publications), fmt.Sprintf(", with the subconninfo of %s on %s", postgres.Ident(sub.Name), other.Name)
		}
	}
	steps = append(steps, fmt.Sprintf("on %s%s: CREATE SUBSCRIPTION %s CONNECTION '...' PUBLICATION %s WITH (origin = none, streaming = off, copy_data = false)",
		n.Name, like, postgres.Ident(name), publications), compare)
	return strings.Join(steps, "; ")
}

// isNew reports whether this node, and only this one, has no links at all.
func isNew(n topology.NodeState, obs topology.Observation) bool {
	return n.Reachable && !slices.ContainsFunc(obs.Nodes, func(o topology.NodeState) bool {
		_, reads := o.From(n.Name)
		return reads || (len(o.Subscriptions) == 0) != (o.Name == n.Name)
	})
}

func identifiers(names []string) string {
	out := slices.Clone(names)
	for i := range out {
		out[i] = postgres.Ident(out[i])
	}
	return strings.Join(out, ", ")
}

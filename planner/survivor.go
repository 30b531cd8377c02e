package planner

import (
	"slices"
	"strings"

	"healer/internal/rules/term"
	"healer/topology"
)

// survivor is a node that takes part in a plan, with the facts that the plan depends on.
type survivor struct {
	topology.NodeState
	sub topology.Subscription
	// fenced is set if the subscription to the lost node is disabled, the server has a record that Healer did so (the fence
	// mark), and its apply worker has exited, so that progress cannot change.
	fenced bool
	// tail is set if the step fence has yet to put its progress back to the end of a deposed primary's term.
	tail bool
	// mark is the server's record of an unverified recovery (the gap mark); nil when there is none.
	mark *topology.GapMark
	// holds is the LSN up to which this node has all transactions of the lost node. known is false if that cannot be
	// determined; the recovery slot kept for this node then shows where its gap begins.
	holds topology.LSN
	known bool
}

// alive returns the nodes that are neither lost nor the trigger's node. It refuses if one of them cannot be read, because that
// node may have the newest transactions, or lack them. Unreachable nodes listed in without are skipped instead, and healed once
// they answer.
func alive(t Trigger, obs topology.Observation, without []string) ([]topology.NodeState, *Refusal) {
	var out []topology.NodeState
	for _, n := range obs.Nodes {
		if n.Name == t.Node || slices.Contains(t.Lost, n.Name) || (!n.Reachable && slices.Contains(without, n.Name)) {
			continue
		}
		if !n.Reachable {
			return nil, refuse(NodeUnreachable, n.Name, "see "+n.Name+" in: healer status",
				"%s has not been declared failed, but cannot be queried (%s), so it is not known which transactions it has",
				n.Name, n.Problem).wait(true)
		}
		out = append(out, n)
	}
	return out, nil
}

// survivors returns the nodes that take part in a plan for the trigger's node: those that subscribe to it and are not standbys.
// For any other node it is unknown what it lacks, and the plan lists it as left out.
func survivors(t Trigger, nodes []topology.NodeState) ([]survivor, *Refusal) {
	var out []survivor
	for _, n := range nodes {
		if n.InRecovery || rebuilding(n.Name, nodes) {
			continue
		}
		if refusal := checkReadable(n); refusal != nil {
			return nil, refusal
		}
		sub, ok, refusal := subscriptionTo(n, t.Node)
		if refusal != nil {
			return nil, refusal
		}
		if !ok {
			continue
		}
		if f, blocked := n.Blocked(); blocked {
			return nil, refuse(NodeNotReady, n.Name, f.Remedy, "%s is not ready: %s (%s)", n.Name, f.Detail, f.Code)
		}
		s := survivor{NodeState: n, sub: sub}
		marked := hasFence(n, t.Node, sub.Name)
		if !sub.Enabled && !marked && !sub.Halted && !sub.TakenOver() {
			return nil, refuse(SubscriptionDisabled, n.Name,
				"on "+n.Name+": "+sub.Enable+"; Healer then continues automatically",
				"subscription %s on %s, which replicates from %s, was disabled by somebody else, so Healer does not change it",
				sub.Name, n.Name, t.Node)
		}
		s.fenced = marked && !sub.Enabled && sub.Worker != topology.WorkerIdle && sub.Worker != topology.WorkerBusy
		if g, ok := n.GapOf(t.Node); ok {
			s.mark = &g
		}
		s.holds, s.known = appliedUpTo(s, t.Memory)
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b survivor) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// withoutTails gives each survivor the progress that it will have after the step fence; see term.HasTail.
func withoutTails(all []survivor, origin string, obs topology.Observation) {
	for i := range all {
		s := &all[i]
		if end, has := term.HasTail(obs.Nodes, s.NodeState, origin); has {
			s.tail = true
			s.sub.Progress, s.holds = end, end
		}
	}
}

// checkReadable refuses if a server's subscriptions cannot be read, because it would appear to have none.
func checkReadable(n topology.NodeState) *Refusal {
	if f, ok := n.Unread(); ok {
		return refuse(VersionUnfit, n.Name, f.Remedy, "%s: %s", n.Name, f.Detail)
	}
	return nil
}

// rebuilding reports whether the node is recorded on the servers as being rebuilt or readmitted. Its tables are then incomplete,
// and are filled from its source.
func rebuilding(node string, nodes []topology.NodeState) bool {
	return topology.Observation{Nodes: nodes}.Rebuilding(node)
}

// subscriptionTo finds n's one subscription to provider.
func subscriptionTo(n topology.NodeState, provider string) (topology.Subscription, bool, *Refusal) {
	var found []topology.Subscription
	unknown := ""
	for _, s := range n.Subscriptions {
		switch s.Provider {
		case provider:
			found = append(found, s)
		case "":
			unknown = s.Name
		}
	}
	switch {
	case len(found) > 1:
		return topology.Subscription{}, false, refuse(ManySubscriptions, n.Name, "combine them into one subscription on "+n.Name,
			"%s has %d subscriptions to %s, but Healer can recover only one subscription per pair of nodes", n.Name, len(found), provider)
	case len(found) == 1:
		return found[0], true, nil
	case unknown != "":
		return topology.Subscription{}, false, refuse(ProviderUnknown, n.Name, "see "+n.Name+" in: healer status",
			"cannot tell which node is the publisher of subscription %s on %s: it may be %s", unknown, n.Name, provider).wait(true)
	}
	return topology.Subscription{}, false, nil
}

// hasFence reports whether n's subscription of that name is marked as fenced off from origin. A
// mark whose subscription is gone does not count.
func hasFence(n topology.NodeState, origin, subscription string) bool {
	return slices.ContainsFunc(n.Fences, func(f topology.Fence) bool {
		return f.Origin == origin && f.Subscription == subscription
	})
}

// appliedUpTo returns the LSN up to which a survivor has all transactions of the lost node. That is its progress. If it has not
// applied any transaction yet, it is the start of its gap mark, or else the LSN up to which it had copied or confirmed.
func appliedUpTo(s survivor, m topology.Memory) (topology.LSN, bool) {
	switch {
	case s.sub.Progress > 0:
		return s.sub.Progress, true
	case s.mark != nil:
		return s.mark.From, true
	default:
		lsn := max(m.Confirmed[s.Name], s.sub.Copied)
		return lsn, lsn > 0
	}
}

package quorum

import (
	"slices"
	"strings"

	"healer/internal/rules/term"
	"healer/topology"
)

// A node confirms through its subscription, and through its agent's receiver. Any 2k - 1 of those streams are on at least k nodes.

func isReceiver(name string) bool { return strings.HasPrefix(name, term.ReceiverPrefix) }

// ByNode reads a setting as the list of subscriptions that guarantees the same: how many of which nodes have each commit.
func ByNode(setting string) Names {
	n := Parse(setting)
	if slices.ContainsFunc(n.List, isReceiver) {
		n.List, n.Needed = slices.DeleteFunc(n.List, isReceiver), (n.Needed+1)/2
	}
	return n
}

// ListsReceivers reports whether receivers can confirm a node's commits.
func ListsReceivers(n topology.NodeState) bool {
	return strings.Contains(n.StandbyNames, `"`+term.ReceiverPrefix)
}

// Receives reports whether the receiver of a peer is connected to the node.
func Receives(n topology.NodeState, peer string) bool {
	return len(n.Receivers) > 0 && n.Receivers[term.ReceiverName(peer)] != 0
}

// OnReceipt reports whether the receivers alone can confirm the node's commits.
func OnReceipt(n topology.NodeState) bool {
	return ListsReceivers(n) && len(n.Receivers) >= Parse(n.StandbyNames).Needed
}

// WithReceivers adds to a node's Confirmers the receivers of those peers. It does not if commits would then wait for more streams
// than are connected.
func WithReceivers(names Names, n topology.NodeState, obs topology.Observation) Names {
	all, connected := Names{Needed: 2*names.Needed - 1, List: slices.Clone(names.List)}, 0
	for _, l := range links(n, obs) {
		if obs.Rebuilding(l.peer) || l.unlisted(n, obs) {
			continue
		}
		all.List = append(all.List, term.ReceiverName(l.peer))
		for _, streams := range []bool{l.slot.Active, Receives(n, l.peer)} {
			if streams && !l.guessed {
				connected++
			}
		}
	}
	if names.Needed != 1 && connected < max(all.Needed, 1) {
		return names
	}
	return all
}

// unapplied names, in brackets, those of the nodes whose agents have a store of the lost node; empty if there are none.
func unapplied(nodes []string, lost string, obs topology.Observation) string {
	storing := slices.DeleteFunc(slices.Clone(nodes), func(name string) bool {
		n, _ := obs.Node(name)
		sub, _ := n.From(lost)
		return len(sub.Stores) == 0
	})
	if len(storing) == 0 {
		return ""
	}
	return " (the agent of " + strings.Join(storing, ", ") + " must apply the commits that it has stored on disk)"
}

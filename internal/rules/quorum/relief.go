package quorum

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/rules/term"
	"healer/topology"
)

// Relief follows a node that is to be emptied, until enough other nodes have flushed every commit that it has confirmed.
type Relief struct {
	Node string
	// Trial supposes that the node has stopped confirming. It shows beforehand whether commits would go on without it.
	Trial bool

	// confirmed has, for each provider, an LSN after the last commit that the node can have confirmed. It is nil
	// until the node has been seen to confirm nothing more.
	confirmed map[string]topology.LSN
}

// Stored has, for each provider, how much of its WAL each receiver has flushed, by term.ReceiverName.
type Stored map[string]map[string]topology.LSN

// Pending takes the next observation, and returns why the node must keep its rows; empty if it need not.
func (r *Relief) Pending(obs topology.Observation, stored Stored) string {
	for _, n := range obs.Nodes {
		if !n.Reachable {
			return n.Name + " cannot be queried"
		}
		if !r.Trial && confirms(n, r.Node, obs) {
			r.confirmed = nil
			return fmt.Sprintf("%s still confirms the commits of %s", r.Node, n.Name)
		}
	}
	if r.confirmed == nil { // the nodes are not read at one instant, so only the next observation has the final LSNs
		r.confirmed = map[string]topology.LSN{}
		return r.Node + " may just have confirmed a commit"
	}
	r.narrow(obs, stored)
	for _, n := range obs.Nodes {
		if behind := r.behind(n, obs, stored); len(behind) > 0 {
			return fmt.Sprintf("%s has confirmed commits of %s that have not reached %s",
				r.Node, n.Name, strings.Join(behind, ", "))
		}
	}
	return ""
}

// confirms reports whether a peer's subscription or receiver can confirm the next commit of a node.
func confirms(n topology.NodeState, peer string, obs topology.Observation) bool {
	subscriber, _ := obs.Node(peer)
	sub, _ := subscriber.From(n.Name)
	connected := sub.Enabled || sub.TakenOver() || Receives(n, peer)
	return connected && Counts(n, peer, obs)
}

// narrow lowers r.confirmed as far as an observation allows. Only its agent knows where a store ends once its receiver
// is gone, so the end of the provider's WAL stands in for that, until the store's mark is gone too.
func (r *Relief) narrow(obs topology.Observation, stored Stored) {
	n, _ := obs.Node(r.Node)
	for _, sub := range n.Subscriptions {
		lsn := max(sub.Progress, stored[sub.Provider][term.ReceiverName(r.Node)])
		if provider, _ := obs.Node(sub.Provider); len(sub.Stores) > 0 && !r.Trial {
			lsn = provider.Flushed
		}
		if before, known := r.confirmed[sub.Provider]; !known || lsn < before {
			r.confirmed[sub.Provider] = lsn
		}
	}
}

// behind returns the peers that may lack a confirmed commit of the provider; none if the rest make a quorum.
func (r *Relief) behind(provider topology.NodeState, obs topology.Observation, stored Stored) (nodes []string) {
	goal := r.confirmed[provider.Name]
	if goal == 0 {
		return nil
	}
	peers := slices.DeleteFunc(links(provider, obs), func(l link) bool { return l.peer == r.Node })
	for _, l := range peers {
		counts := !obs.Rebuilding(l.peer) && !l.unlisted(provider, obs)
		if !counts || l.flushed(provider.Name, obs, stored) < goal {
			nodes = append(nodes, l.peer)
		}
	}
	if len(peers)-len(nodes) >= confirmersAmong(len(peers)) {
		return nil
	}
	return nodes
}

// flushed returns how much of the provider's WAL the peer has on disk, in its tables or in its agent's store.
func (l link) flushed(provider string, obs topology.Observation, stored Stored) topology.LSN {
	lsn := max(l.slot.Confirmed, stored[provider][term.ReceiverName(l.peer)])
	// An apply worker that fails does not report its last commits. Unless it commits asynchronously, it has flushed them.
	peer, _ := obs.Node(l.peer)
	if sub, _ := peer.From(provider); sub.SynchronousCommit != "off" {
		lsn = max(lsn, sub.Progress)
	}
	return lsn
}

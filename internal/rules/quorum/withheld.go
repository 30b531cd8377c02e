package quorum

import (
	"slices"

	"healer/internal/rules/term"
	"healer/topology"
)

// An apply worker confirms a change even if it has skipped it for lack of the row. So with commit: quorum, a peer whose rows may
// differ from the primary's is left out of the list. The number of confirmations stays the same.

// nobody is listed while no peer may confirm, because with an empty list commits would not wait.
const nobody = "healer: no node may confirm"

// Withheld returns why a peer must not confirm the node's commits; empty if it may.
func Withheld(n topology.NodeState, peer string, obs topology.Observation) string {
	_, fenced := n.FenceOf(peer)
	switch {
	case fenced && term.WasDeposed(obs, peer):
		return "the unreplicated transactions of " + peer + " have not been undone yet"
	case term.WasBehind(obs, peer):
		return peer + " was lagging when the primary changed"
	case obs.Barred(peer, term.CannotFollow):
		return peer + " is about to be rebuilt"
	case dispensablyOvertaken(n, peer, obs):
		return peer + " has applied changes out of order"
	}
	return ""
}

// dispensablyOvertaken spares a peer without which commits would stop, because the repair of its rows waits for them.
func dispensablyOvertaken(n topology.NodeState, peer string, obs topology.Observation) bool {
	if state, _ := obs.Node(peer); !term.Overtaken(state) {
		return false
	}
	all, sound := links(n, obs), 0
	for _, l := range all {
		other, _ := obs.Node(l.peer)
		if other.Reachable && l.slot.Active && !term.Overtaken(other) && Withheld(n, l.peer, obs) == "" {
			sound++
		}
	}
	return sound >= confirmersAmong(len(all))
}

// Confirmers is Wanted without the peers that are Withheld or have no slot.
func Confirmers(n topology.NodeState, obs topology.Observation) Names {
	names := wantedWithout(n, obs, func(l link) bool { return l.unlisted(n, obs) })
	if names.Needed > 0 && len(names.List) == 0 {
		names.List = []string{nobody}
	}
	return names
}

func (l link) unlisted(n topology.NodeState, obs topology.Observation) bool {
	return l.slot.Name == "" || Withheld(n, l.peer, obs) != ""
}

// Widened returns a node whose list Healer manages, as if no peer were left out. Any peer may have been listed a moment ago, or be
// listed next, so this is the list that a successor has to assume.
func Widened(n topology.NodeState, obs topology.Observation) topology.NodeState {
	names := ByNode(n.StandbyNames)
	if names.Needed == 0 {
		return n
	}
	for _, name := range Wanted(n, obs).List {
		if !names.has(name) {
			names.List = append(names.List, name)
			n.StandbyNames = names.String()
		}
	}
	return n
}

// AllWidened returns the observation with each node Widened.
func AllWidened(obs topology.Observation) topology.Observation {
	wide := topology.Observation{Cluster: obs.Cluster, Nodes: slices.Clone(obs.Nodes)}
	for i, n := range obs.Nodes {
		wide.Nodes[i] = Widened(n, obs)
	}
	return wide
}

// LackingConfirmers is Lacking for a node whose list Healer manages: a peer that is Withheld does not count, listed or not.
func LackingConfirmers(n topology.NodeState, obs topology.Observation, flows topology.Flows, failed []string) string {
	return lacking(Widened(n, obs), obs, flows, failed, func(peer string) string { return Withheld(n, peer, obs) })
}

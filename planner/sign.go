package planner

import (
	"fmt"
	"slices"

	"healer/topology"
)

// Sign is one piece of evidence for or against a returned node being the server that a survivor was replicating from. It is
// needed if the fence mark (the survivor's record that Healer disabled its subscription) has no identity.
type Sign struct {
	// Node is the survivor.
	Node string `json:"node"`
	// Holds is false if the evidence speaks against the node, or is inconclusive.
	Holds bool   `json:"holds"`
	What  string `json:"what"`
}

// Signs lists the evidence for each survivor whose fence names no server. The node must have been
// read after the others.
func Signs(node string, obs topology.Observation) []Sign {
	server, _ := obs.Node(node)
	read := slices.DeleteFunc(slices.Clone(obs.Nodes), func(n topology.NodeState) bool { return n.Name == node || !n.Reachable })
	var out []Sign
	for _, s := range fencedSurvivors(node, read) {
		if fence, _ := s.FenceOf(node); !fence.Identity.Known() {
			out = append(out, signs(server, s, read)...)
		}
	}
	return out
}

// signs returns one survivor's evidence on whether the returned server is the one that it was replicating from.
func signs(server topology.NodeState, s survivor, read []topology.NodeState) []Sign {
	out := []Sign{lastCommitSign(server, s)}
	if back, reads := server.From(s.Name); reads {
		out = append(out, confirmedSign(server, back, s, read))
	}
	return out
}

// lastCommitSign checks whether the node has committed the last transaction that the survivor applied from it. A different
// server has not, and neither has an older state of the same server, however far its WAL has grown since.
func lastCommitSign(server topology.NodeState, s survivor) Sign {
	fence, _ := s.FenceOf(server.Name)
	last := fmt.Sprintf("the last transaction from %s that %s applied, at LSN %s,", server.Name, s.Name, s.sub.Progress)
	switch {
	case s.sub.Progress == 0:
		return Sign{s.Name, true, fmt.Sprintf("%s has applied no transaction from %s, so it would skip none", s.Name, server.Name)}
	case fence.Shared == topology.SharedFound:
		return Sign{s.Name, true, last + " was committed on this server"}
	case fence.Shared == topology.SharedMissing:
		return Sign{s.Name, false, last + " was never committed on this server: it is a different server, or was restored from an older state"}
	case fence.Shared == "":
		return Sign{s.Name, false, last + " was not looked for on this server"}
	default:
		return Sign{s.Name, false, last + fmt.Sprintf(" may or may not have been committed on this server: the commit timestamps of %s or %s do not reach back that far", s.Name, server.Name)}
	}
}

// confirmedSign checks whether the node still has the survivor's transactions that it had confirmed, using a third node's
// progress as the reference. An older state or a copy of the server lacks them.
func confirmedSign(server topology.NodeState, back topology.Subscription, s survivor, read []topology.NodeState) Sign {
	slot, _ := slotFor(s.NodeState, back, server.Name)
	for _, n := range read {
		sub, reads := n.From(s.Name)
		if reads && n.Name != s.Name && sub.Progress <= slot.Confirmed && back.Progress < sub.Progress {
			return Sign{s.Name, false, fmt.Sprintf("%s had confirmed the WAL of %s up to %s, but has now applied it only up to %s, less than %s has",
				server.Name, s.Name, slot.Confirmed, back.Progress, n.Name)}
		}
	}
	return Sign{s.Name, true, fmt.Sprintf("%s still has all transactions whose receipt it had confirmed to %s", server.Name, s.Name)}
}

// checkSigns refuses a node unless the evidence shows that it is the server that the survivor was replicating from.
func checkSigns(server topology.NodeState, s survivor, read []topology.NodeState) *Refusal {
	if fence, _ := s.FenceOf(server.Name); fence.Shared == topology.SharedMissing && s.sub.Progress > 0 {
		return refuse(IdentityChanged, server.Name, replace(server), "%s is not the server that it was before the failure: %s", server.Name, lastCommitSign(server, s).What)
	}
	for _, sign := range signs(server, s, read) {
		if !sign.Holds {
			return refuse(IdentityUnknown, s.Name, readmit(server),
				"cannot verify that %s is the same server as before, because its system identifier was not known when the subscription on %s was disabled: %s",
				server.Name, s.Name, sign.What)
		}
	}
	return nil
}

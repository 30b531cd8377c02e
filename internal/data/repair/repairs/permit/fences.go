package permit

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"healer/topology"
)

// notAtRest returns a refusal if rows may differ only because transactions have yet to arrive, from a recovery or from a node to
// which Healer has disabled the subscriptions.
func (r Request) notAtRest() *topology.Fault {
	var compared []topology.NodeState
	for _, n := range r.Mesh.Nodes {
		if f := r.recovering(n); f != nil {
			return f
		}
		if !slices.Contains(r.Among, n.Name) {
			continue
		}
		if f := r.disconnected(n); f != nil {
			return f
		}
		compared = append(compared, n)
	}
	if why := topology.WhyAhead(compared); why != "" {
		return &topology.Fault{
			Class: topology.Conflict, Code: "node_fenced", Hint: "wait until all nodes replicate directly from each other again: healer status",
			Err: errors.New("no rows are repaired while " + why),
		}
	}
	return nil
}

// recovering returns a refusal if the node has a gap mark, the record on its server that a recovery is unfinished. Once the whole
// gap has been replayed, an operator may repair the survivors: that is how rows which the recovery left undecided are resolved.
func (r Request) recovering(n topology.NodeState) *topology.Fault {
	for _, g := range n.Gaps {
		if g.Origin == r.Carries {
			continue
		}
		sub, reads := n.From(g.Origin)
		hint := "wait until the recovery is verified: healer status"
		if !r.Automatic && reads && sub.Progress >= g.To {
			if !slices.Contains(r.Among, g.Origin) {
				continue
			}
			hint += "; or leave " + g.Origin + " out with --between"
		}
		return &topology.Fault{
			Class: topology.Conflict, Code: "recovery_running", Node: n.Name, Hint: hint,
			Err: fmt.Errorf("no rows are repaired while the recovery of %s is under way", g.Origin),
		}
	}
	return nil
}

// disconnected returns a refusal if the node is unreachable, or if Healer has disabled its subscription to another of the
// compared nodes.
func (r Request) disconnected(n topology.NodeState) *topology.Fault {
	if !n.Reachable {
		attempts := strings.Split(strings.TrimSpace(n.Problem), "\n")
		return &topology.Fault{
			Class: topology.Transient, Code: "node_unreachable", Node: n.Name, Err: errors.New(strings.TrimSpace(attempts[len(attempts)-1])),
		}
	}
	for _, f := range n.Fences {
		if slices.Contains(r.Among, f.Origin) {
			return &topology.Fault{
				Class: topology.Conflict, Code: "node_fenced", Node: n.Name,
				Hint: "wait until " + f.Origin + " has rejoined, or leave it out with --between",
				Err:  fmt.Errorf("no rows are repaired while %s is fenced off (the subscription to it is disabled)", f.Origin),
			}
		}
	}
	return nil
}

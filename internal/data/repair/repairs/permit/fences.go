package permit

import (
	"slices"
	"strings"

	"healer/internal/codes"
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
		return codes.New("node_fenced").Conflict().
			Remedy("wait until all nodes replicate directly from each other again: healer status").
			Errorf("no rows are repaired while %s", why)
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
		return codes.New("recovery_running").On(n.Name).Conflict().Remedy(hint).
			Errorf("no rows are repaired while the recovery of %s is under way", g.Origin)
	}
	return nil
}

// disconnected returns a refusal if the node is unreachable, or if Healer has disabled its subscription to another of the
// compared nodes.
func (r Request) disconnected(n topology.NodeState) *topology.Fault {
	if !n.Reachable {
		attempts := strings.Split(strings.TrimSpace(n.Problem), "\n")
		return codes.New("node_unreachable").On(n.Name).Transient().
			Errorf("%s", strings.TrimSpace(attempts[len(attempts)-1]))
	}
	for _, f := range n.Fences {
		if slices.Contains(r.Among, f.Origin) {
			return codes.New("node_fenced").On(n.Name).Conflict().
				Remedyf("wait until %s has rejoined, or leave it out with --between", f.Origin).
				Errorf("no rows are repaired while %s is fenced off (the subscription to it is disabled)", f.Origin)
		}
	}
	return nil
}

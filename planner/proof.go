package planner

import (
	"cmp"
	"slices"
	"strings"

	"healer/topology"
)

// Check asks for a topology.Proof. Positions alone do not show what a new life of a server lacks: its log
// grows over what it has lost, and its apply workers go on behind what the old life had confirmed.
type Check struct {
	Node string
	// Of is the server's present life, Timeline the one on which it last took part.
	Of       topology.Identity
	Timeline uint32
	// Seen is the last that is known of its log on that timeline; it may be zero.
	Seen topology.LogEnd
}

// Promoted reports whether the server has left its timeline since.
func (c Check) Promoted() bool { return c.Timeline != c.Of.Timeline }

// CheckOf returns the check of a node; false if its present life is known to be sound, or cannot be checked.
// A server of which nothing is known is taken to come from timeline 1.
func CheckOf(node string, obs topology.Observation, m topology.Memory) (Check, bool) {
	f, _ := obs.Node(node)
	if !f.Reachable || f.InRecovery || !f.Identity.Known() || f.Proven == f.Identity || obs.Rebuilding(node) {
		return Check{}, false
	}
	was := m.Identity
	for _, n := range obs.Nodes {
		if fence, _ := n.FenceOf(node); fence.Identity.Known() && (!was.Known() || fence.Identity.Timeline != f.Identity.Timeline) {
			was = fence.Identity
		}
	}
	if was == f.Identity || was.Known() && was.SystemID != f.Identity.SystemID {
		return Check{}, false
	}
	c := Check{Node: node, Of: f.Identity, Timeline: cmp.Or(max(was.Timeline, f.Proven.Timeline), 1)}
	if m.End.Identity.Timeline == c.Timeline {
		c.Seen = m.End
	}
	return c, true
}

// proofOf returns the proof of the node's present life; zero without one, or if it was taken back since.
func proofOf(f topology.NodeState, m topology.Memory) topology.Proof {
	if !f.Identity.Known() || m.Proof.Of != f.Identity || f.Proven == f.Identity {
		return topology.Proof{}
	}
	return m.Proof
}

// disproved refuses a promoted server that has failed its check, or lacks a slot from which somebody still
// tries to read.
func disproved(f topology.NodeState, obs topology.Observation, m topology.Memory) *Refusal {
	proof := proofOf(f, m)
	if !proof.Promoted {
		return nil
	}
	if proof.Lacks != "" {
		return refuse(TimelineForked, f.Name, Reunite(f), "%s was promoted to timeline %d, and %s", f.Name, f.Identity.Timeline, proof.Lacks)
	}
	for _, r := range readersOf(f.Name, obs) {
		if refusal := promotedWithout(f, r); refusal != nil && r.sub.Enabled {
			return refusal
		}
	}
	return nil
}

// check returns the check that an agent needs of a node. One that starts on a mesh takes it as it is, unless a
// mark shows that something has happened.
func (w World) check(node string) (Check, bool) {
	f, _ := w.Observation.Node(node)
	m := w.Memory[node]
	c, needed := CheckOf(node, w.Observation, m)
	named := slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		fence, _ := n.FenceOf(node)
		return fence.Identity.Known()
	})
	return c, needed && (m.Identity.Known() || named || f.Proven.Known() && c.Promoted())
}

// unchecked reports whether the node has to wait for its check before it takes part.
func (w World) unchecked(node string) bool {
	c, needed := w.check(node)
	return needed && w.Memory[node].Proof.Of != c.Of
}

// Unproven reports whether the check of the node's present life is not complete. A promoted one takes part
// once it was compared with the nodes that answer, but is proven only when it was with all.
func (w World) Unproven(node string) bool {
	c, needed := w.check(node)
	return needed && (w.unchecked(node) || c.Promoted() && len(w.Memory[node].Proof.Unasked) > 0)
}

// Doubt is the finding of a promoted node that is unproven; false for any other.
func (w World) Doubt(node string) (topology.Finding, bool) {
	c, _ := w.check(node)
	out := topology.Finding{
		Code: topology.FindingUnproven, Detail: "it was promoted, and is being checked for lost transactions", Remedy: "wait a few seconds",
	}
	if away := strings.Join(w.Memory[node].Proof.Unasked, " and "); !w.unchecked(node) {
		out.Detail = "it was promoted, and cannot be checked for lost transactions without " + away
		out.Remedy = "start " + away + ", or drop a node that is gone for good: healer node drop NODE --dry-run"
	}
	return out, c.Promoted() && w.Unproven(node)
}

// checks are those to make now: the first of a life, and another once a node answers that did not.
func (w World) checks() (out []Check) {
	for _, f := range w.Observation.Nodes {
		back := slices.ContainsFunc(w.Memory[f.Name].Proof.Unasked, func(peer string) bool {
			n, _ := w.Observation.Node(peer)
			_, reads := f.From(peer)
			return n.Reachable && !n.InRecovery || !reads
		})
		if c, _ := w.check(f.Name); w.Unproven(f.Name) && !w.Replaced(f.Name) && (w.unchecked(f.Name) || back) {
			out = append(out, c)
		}
	}
	return out
}

// proven are the promoted nodes that have passed their check and take part. A mark says so to agents that come
// too late for the evidence.
func (w World) proven() (out []string) {
	for _, f := range w.Observation.Nodes {
		proof := proofOf(f, w.Memory[f.Name])
		pol := w.Orders.For(f.Name, w.Observation)
		if proof.Promoted && len(proof.Unasked) == 0 && !w.Fenced(f.Name) && !w.Replaced(f.Name) && pol.Mode != ModeObserve && !pol.Paused {
			out = append(out, f.Name)
		}
	}
	return out
}

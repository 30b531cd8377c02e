package ladder

import (
	"slices"

	"healer/internal/rules/partial"
	"healer/planner"
	"healer/topology"
)

// Absent returns the nodes that the rebuild of a node cannot wait for: lost ones that do not answer, and those that it
// has left out already.
func Absent(w planner.World, node string) []string {
	return slices.DeleteFunc(w.Observation.Names(), func(name string) bool {
		n, _ := w.Observation.Node(name)
		gone := !n.Reachable && slices.Contains(w.Lost(), name)
		return name == node || !gone && !partial.WasLeftOut(w.Observation, name)
	})
}

// remaining returns the input for the mesh in which the rebuild of a node goes on, and whether it can do so now. Nodes
// are left out only by a majority, once they have been recovered, and after the node has been relieved of its rows.
// If the peers are too few to choose a primary without the node, one of them stands in as the source.
func (in Input) remaining(node string) (_ Input, ready bool) {
	obs := in.World.Observation
	absent := Absent(in.World, node)
	present := slices.DeleteFunc(obs.Names(), func(name string) bool { return slices.Contains(absent, name) })
	peers := slices.DeleteFunc(slices.Clone(present), func(name string) bool { return name == node })
	if slices.ContainsFunc(peers, func(name string) bool { return !in.World.Alive(name) }) {
		return in, false
	}
	if len(absent) == 0 {
		return in, slices.Contains(peers, in.Primary)
	}
	own, _ := obs.Node(node)
	unsettled := func(lost string) bool {
		_, reads := own.From(lost)
		_, final := partial.Final(obs, lost, peers)
		return !reads || !final
	}
	if 2*len(present) <= len(obs.Nodes) || !obs.Barred(node, topology.BarRebuild) || slices.ContainsFunc(absent, unsettled) {
		return in, false
	}
	if !slices.Contains(peers, in.Primary) {
		if 2*len(peers) > len(obs.Nodes) {
			return in, false
		}
		in.Primary = peers[0]
	}
	in.World.Observation = partial.Among(obs, present)
	own, _ = in.World.Observation.Node(node)
	for i := range own.Subscriptions {
		own.Subscriptions[i].Enabled = false // the run begins with that, so it never resumes an earlier copy
	}
	return in, true
}

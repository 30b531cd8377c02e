package planner_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"healer/events"
	"healer/planner"
	"healer/topology"
)

// spoil gives a node a state in which it may not take part, and returns that state's name.
func spoil(t *rapid.T, n *topology.NodeState, all []topology.NodeState) string {
	what := rapid.SampledFrom([]string{"", "", "unlinked", "dropped behind its fence", "standby", "mirror", "rebuilt"}).Draw(t, n.Name+" is")
	switch what {
	case "unlinked":
		n.Subscriptions, n.Fences = nil, nil
	case "dropped behind its fence":
		n.Subscriptions = nil
	case "standby", "mirror":
		n.InRecovery = true
		n.Identity = topology.Identity{SystemID: 77, Timeline: 1}
		if what == "mirror" {
			n.Identity = all[1].Identity
		}
	case "rebuilt":
		all[1].Bars = append(all[1].Bars, topology.Bar{Node: n.Name, Reason: topology.BarRebuild})
	}
	return what
}

// In whatever state the nodes are, every plan lists those that it leaves out. So no recovery ends
// as verified while a reachable primary is neither compared nor lost.
func TestEveryNodeIsAccountedFor(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		for _, name := range w.names() {
			w.peers[name].up = rapid.IntRange(0, 5).Draw(t, name+" is up") > 0
			w.peers[name].hidden = rapid.IntRange(0, 5).Draw(t, name+" is hidden") == 0
			if rapid.Bool().Draw(t, name+" is fenced") {
				w.drainAndFence(name)
			}
		}
		obs := w.observe()
		made := map[string]string{}
		for i := range obs.Nodes {
			obs.Nodes[i].Identity = topology.Identity{SystemID: uint64(i + 1), Timeline: 1}
		}
		for i := range obs.Nodes[min(2, len(obs.Nodes)):] {
			if n := &obs.Nodes[i+2]; n.Reachable {
				made[n.Name] = spoil(t, n, obs.Nodes)
			}
		}
		pol := planner.Policy{Mode: planner.ModeAuto, Quorum: planner.QuorumHalf, Rows: true}
		if rapid.IntRange(0, 3).Draw(t, "one is asked for") == 0 {
			pol.Only.Target = rapid.SampledFrom(w.names()).Draw(t, "target")
		}
		tr := planner.Trigger{Kind: planner.Recovery, Node: lost, Incarnation: "1.1", Lost: w.lostNow(), Silent: w.silent(), Memory: w.memory}
		plan, refusal := planner.Make(tr, obs, pol)
		if refusal != nil {
			return
		}
		for _, n := range obs.Nodes {
			takesPart := slices.Contains(plan.Survivors, n.Name)
			at := slices.IndexFunc(plan.LeftOut, func(l events.LeftOut) bool { return l.Node == n.Name })
			if at >= 0 && (plan.LeftOut[at].Reason == string(planner.Unaccounted) || plan.LeftOut[at].Why == "" || plan.LeftOut[at].Remedy == "") {
				t.Fatalf("%s is left out, and nobody can say why: %+v", n.Name, plan.LeftOut[at])
			}
			mirrored := made[n.Name] == "mirror" && slices.Contains(plan.Survivors, obs.Nodes[1].Name)
			excused := n.Name == lost || slices.Contains(tr.Lost, n.Name) || made[n.Name] == "rebuilt" || mirrored
			if takesPart || at >= 0 || excused {
				seen[made[n.Name]] = true
				continue
			}
			t.Fatalf("%s (%q) is neither lost, nor healed and compared, nor named as left out:\n%s", n.Name, made[n.Name], planner.Explain(plan))
		}
	})
	for _, what := range []string{"", "unlinked", "standby", "mirror", "rebuilt"} {
		if !seen[what] && !testing.Short() { // rapid then draws too few
			t.Errorf("no plan was made with a node that is %q", what)
		}
	}
}

package ladder_test

import (
	"slices"
	"strings"
	"testing"

	"healer/internal/primary/ladder"
	"healer/internal/rules/partial"
	"healer/planner"
	"healer/topology"
)

// interrupted is a mesh that has lost a node while n3 was being filled. The loss has been recovered.
func interrupted(lost string) ladder.Input {
	in := stuck()
	in.World.Flows = nil
	for i := range in.World.Observation.Nodes {
		n := &in.World.Observation.Nodes[i]
		if n.Name == lost {
			*n = topology.NodeState{Name: lost}
			in.World.Lives[i].State = planner.StateFailed
			continue
		}
		at := slices.IndexFunc(n.Subscriptions, func(s topology.Subscription) bool { return s.Provider == lost })
		n.Subscriptions[at].Enabled = false
		if n.Name != "n3" {
			n.Fences = []topology.Fence{{Origin: lost}}
			n.Bars = []topology.Bar{{Node: "n3", Reason: ladder.Code}, {Node: "n3", Reason: topology.BarRebuild}}
		}
	}
	return in
}

func TestRebuildGoesOnWithoutALostNode(t *testing.T) {
	t.Parallel()
	type input = ladder.Input
	n2 := func(in *input) *topology.NodeState { return &in.World.Observation.Nodes[1] }
	for name, c := range map[string]struct {
		lost   string
		change func(*input)
		want   string
	}{
		"the primary":                    {"n1", func(*input) {}, "rebuild n3 from n2 among n2 n3"},
		"nobody has the role":            {"n1", func(in *input) { in.Primary = "" }, "rebuild n3 from n2 among n2 n3"},
		"the other follower":             {"n2", func(*input) {}, "rebuild n3 from n1 among n1 n3"},
		"it is only suspected":           {"n1", func(in *input) { in.World.Lives[0].State = planner.StateUp }, ""},
		"it answers again":               {"n1", func(in *input) { in.World.Observation.Nodes[0].Reachable = true }, ""},
		"the survivor is not fenced":     {"n1", func(in *input) { n2(in).Fences = nil }, ""},
		"the survivor still receives":    {"n1", func(in *input) { n2(in).Subscriptions[0].Enabled = true }, ""},
		"the survivor has a gap":         {"n1", func(in *input) { n2(in).Gaps = []topology.GapMark{{Origin: "n1"}} }, ""},
		"the survivor has stored more":   {"n1", func(in *input) { n2(in).Subscriptions[0].Stores = []string{"a"} }, ""},
		"the survivor is lost too":       {"n1", func(in *input) { n2(in).Reachable, in.World.Lives[1].State = false, planner.StateFailed }, ""},
		"the node still has its commits": {"n1", func(in *input) { n2(in).Bars = n2(in).Bars[:1] }, ""},
		"paused":                         {"n1", func(in *input) { in.World.Orders.Paused = []string{""} }, ""},
		"it is back after being left out": {"n1", func(in *input) {
			in.World.Observation.Nodes[0].Reachable = true
			n2(in).Bars = append(n2(in).Bars, topology.Bar{Node: "n1", Reason: partial.LeftOut})
		}, "rebuild n3 from n2 among n2 n3"},
	} {
		in := interrupted(c.lost)
		c.change(&in)
		d := new(ladder.Ladder).Step(in)
		got := summary(d)
		if d.Rebuild != nil {
			got += " among " + strings.Join(d.Among.Names(), " ")
		}
		if got != c.want {
			t.Errorf("%s: %q; want %q", name, got, c.want)
		}
	}
}

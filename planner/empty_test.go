package planner_test

import (
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"healer/planner"
	"healer/topology"
)

func TestOnlyAnEmptyMemberIsRebuilt(t *testing.T) {
	t.Parallel()
	const mesh = `n1: reads n3 to 0/300 fenced; reads n2 to 0/10
n2: reads n3 to 0/300 fenced; reads n1 to 0/10
n3: up`
	barred := func(reasons ...string) func(*planner.World) {
		return func(w *planner.World) {
			for _, reason := range reasons {
				n1 := &w.Observation.Nodes[0]
				n1.Bars = append(n1.Bars, topology.Bar{Node: "n3", Reason: reason, Identity: w.Observation.Nodes[2].Identity})
			}
		}
	}
	for name, c := range map[string]struct {
		change func(*planner.World)
		empty  bool
		want   planner.Reason // none if it is rebuilt
	}{
		"empty":                       {barred(), true, ""},
		"with data":                   {barred(), false, planner.IdentityChanged},
		"too soon":                    {func(w *planner.World) { w.Orders.Policy.RebuildAfter = time.Hour }, true, planner.FoundEmpty},
		"left to operators":           {func(w *planner.World) { w.Orders.Policy.Rebuild = false }, true, planner.IdentityChanged},
		"paused":                      {func(w *planner.World) { w.Orders.Paused = []string{"n3"} }, true, planner.IdentityChanged},
		"half filled by agents":       {barred(topology.BarRebuild, string(planner.FoundEmpty)), false, ""},
		"half emptied by an operator": {barred(topology.BarRebuild), false, planner.RebuildUnfinished},
	} {
		w := parseWorld(t, &datadriven.TestData{Input: mesh, CmdArgs: []datadriven.CmdArg{{Key: "returning", Vals: []string{"n3"}}}})
		w.Orders.Policy.Rebuild, w.Orders.Policy.RebuildAfter = true, time.Minute
		w.Observation.Nodes[2].Identity.SystemID++
		c.change(&w)
		first := planner.Decide(w)
		if first.Cases[0].Read == planner.ReadContents {
			w.Seen = map[string]planner.Seen{first.Cases[0].Plan.ID: {Observation: w.Observation, Contents: true, Empty: c.empty}}
		}
		w.Notes, w.Now = first.Notes, w.Now.Add(time.Minute)
		got := planner.Decide(w).Cases[0]
		if _, r := got.Shown(); got.Readmit != (c.want == "") || !got.Readmit && r.Reason != c.want {
			t.Errorf("%s: %s", name, outcome(got))
		}
	}
}

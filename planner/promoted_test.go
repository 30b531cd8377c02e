package planner_test

import (
	"fmt"
	"testing"

	"healer/planner"
	"healer/topology"
)

func TestPromotions(t *testing.T) {
	t.Parallel()
	old, promoted := topology.Identity{SystemID: 1, Timeline: 1, StartedAt: 1}, topology.Identity{SystemID: 1, Timeline: 2, StartedAt: 2}
	type scene struct {
		planner.World
		n1, n2 *topology.NodeState
		was    planner.Settled
	}
	const due, none = "[{n1 }]", "[]"
	fences := []topology.Fence{{Origin: "n1", Identity: old}}
	for name, c := range map[string]struct {
		change func(*scene)
		want   string
	}{
		"promoted":          {func(*scene) {}, due},
		"still a standby":   {func(s *scene) { s.n1.InRecovery = true }, none},
		"restarted":         {func(s *scene) { s.n1.Identity.Timeline = 1 }, none},
		"another server":    {func(s *scene) { s.n1.Identity.SystemID = 2 }, none},
		"being rebuilt":     {func(s *scene) { s.n2.Bars = []topology.Bar{{Node: "n1", Reason: topology.BarRebuild}} }, none},
		"done":              {func(s *scene) { s.was, s.n2.Fences = planner.Settled{Server: promoted, Advanced: true}, fences }, none},
		"a new agent":       {func(s *scene) { s.was = planner.Settled{} }, none},
		"a new one, fenced": {func(s *scene) { s.was, s.n2.Fences = planner.Settled{}, fences }, due},
		"another's node":    {func(s *scene) { s.Self = "n2" }, none},
		"its agent is gone": {func(s *scene) { s.Self, s.Agents = "n2", []string{"n3", "n2"} }, due},
		"advising":          {func(s *scene) { s.Orders.Policy.Mode = planner.ModeAdvise }, "[{n1 `mode` is not set to auto}]"},
		"paused":            {func(s *scene) { s.Orders.Paused = []string{""} }, "[{n1 Healer is paused}]"},
		"in maintenance":    {func(s *scene) { s.Orders.Policy.Maintenance = []string{"n1"} }, "[{n1 it is under maintenance}]"},
		"restored": {func(s *scene) {
			s.n1.Identity.Timeline, s.n2.Bars = 1, []topology.Bar{{Node: "n1", Reason: string(planner.BehindWatermark)}}
		}, due},
	} {
		nodes := []topology.NodeState{{Name: "n1", Reachable: true, Identity: promoted}, {Name: "n2", Reachable: true}}
		s := scene{n1: &nodes[0], n2: &nodes[1], was: planner.Settled{Server: old}}
		s.Self, s.Agents, s.Observation.Nodes, s.Orders.Policy.Mode = "n1", []string{"n1", "n2"}, nodes, planner.ModeAuto
		c.change(&s)
		settled := map[string]planner.Settled{"n1": s.was}
		for pass := range 2 { // what is not done stays due
			var got []planner.Promotion
			got, settled = planner.Promotions(s.World, settled)
			if fmt.Sprint(got) != c.want {
				t.Errorf("%s, pass %d: %v, want %s", name, pass, got, c.want)
			}
		}
	}
}

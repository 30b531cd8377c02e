package scenario

import (
	"fmt"
	"time"

	"healer/chaos/fault"
	"healer/events"
)

// wallets draws the faults of a hands-off run on Spock. Twenty seeds in a row have each plot in both its variants.
func (g *draw) wallets(s *Scenario) {
	s.Name = fmt.Sprintf("wallets-%d", s.Seed)
	s.HandsOff = true
	s.Afterwards = 15 * time.Second
	g.workload = Workload{None: true}

	nodes := g.others()
	start := Event{At: g.between(2*time.Second, 3*time.Second)}
	variant := s.Seed%20 >= 10
	crash := fault.Fault{Kind: fault.NodeKill, Node: nodes[0]}
	if variant {
		crash.Kind = fault.ServerKill
	}
	switch s.Seed % 10 {
	case 0:
		s.About = "a link is late"
		g.lateLink(start, nodes)
	case 1:
		s.About = "a slot is lost between live nodes"
		g.loseSlot(start.At, nodes[0], nodes[1])
	case 2:
		s.About = "a node is killed with a gap, and returns"
		g.loseUnevenly(start, nodes[0], variant)
	case 3:
		s.About = "a node is killed with a gap, and stays lost"
		g.loseUnevenly(start, nodes[0], variant)
		g.neverReturn(s, nodes[0])
	case 4:
		s.About = "a node is killed with migrations in its gap, and returns"
		g.loseMigrated(start, nodes[0], variant)
	case 5:
		s.About = "a node is killed with migrations in its gap, and stays lost"
		g.loseMigrated(start, nodes[0], variant)
		g.neverReturn(s, nodes[0])
	case 6:
		s.About = "a slot is lost while its subscriber is down"
		g.hit(start.At, 6*time.Second, crash)
		g.loseSlot(start.At+3*time.Second, nodes[1], nodes[0])
	case 7:
		s.About = "a node crashes, and restarts at once"
		g.hit(start.At, g.soon(), crash)
	case 8:
		s.About = "a slot is lost between live nodes, and another link is late"
		g.lateLink(start, []string{nodes[2], nodes[1]})
		g.loseSlot(start.At+time.Second, nodes[0], nodes[1])
	case 9:
		s.About = "a slot is lost between two nodes while a third is down"
		g.hit(start.At, 6*time.Second, crash)
		g.loseSlot(start.At+3*time.Second, nodes[1], nodes[2])
	}
}

func (g *draw) loseSlot(at time.Duration, provider, subscriber string) {
	g.hit(at, time.Second, fault.Fault{Kind: fault.SlotDrop, Slot: "mesh", Node: provider, Peer: subscriber})
}

// loseMigrated kills a node whose releases one survivor lacks. Only the third changes a table that clients write.
func (g *draw) loseMigrated(start Event, victim string, third bool) {
	g.loseUnevenly(start, victim, false)
	deploy := fault.Fault{Kind: fault.Deploy, Node: victim}
	g.add(Event{At: start.At + 300*time.Millisecond, Fault: deploy})
	g.add(Event{At: start.At + 500*time.Millisecond, Fault: deploy})
	if third {
		g.add(Event{At: start.At + 700*time.Millisecond, Fault: deploy})
	}
}

// neverReturn leaves the faults so far in force.
func (g *draw) neverReturn(s *Scenario, victim string) {
	for i := range g.events {
		g.events[i].For = 0
	}
	s.Expect = Expect{Lost: []string{victim}, Events: []string{string(events.RecoveryVerified)}}
}

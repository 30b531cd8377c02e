package scenario

import (
	"cmp"
	"fmt"
	"time"

	"healer/chaos/fault"
)

// trial draws the faults for a user's application. Five seeds in a row have every plot.
func (g *draw) trial(s *Scenario) {
	s.Name, s.Application, s.DDLTriggers = fmt.Sprintf("trial-%d", s.Seed), g.Application, true
	s.Commit, s.Writers = g.Commit, cmp.Or(g.Writers, []string{allWriters, primaryWriter}[s.Seed%2])
	g.workload = Workload{None: true}
	victim := g.node()
	if s.Writers == primaryWriter {
		victim = g.nodes[0] // the first primary
	}
	other := g.others(victim)[0]
	first := Event{At: g.between(time.Second, 2*time.Second)}
	hit := func(f fault.Fault) {
		f.Node = victim
		g.add(Event{At: first.At, For: g.between(4*time.Second, 6*time.Second), Fault: f})
	}
	switch s.Seed % 5 {
	case 1:
		s.About = "a node is lost while another lags behind it"
		g.loseUnevenly(first, victim, false)
	case 2:
		s.About = "a node is lost with transactions that it has not sent"
		g.loseUnevenly(first, victim, true)
	case 3:
		s.About = "a node is cut off from all others"
		hit(fault.Fault{Kind: fault.LinkCut, Link: fault.All})
		if len(g.events) == 0 { // this machine makes no partitions
			hit(fault.Fault{Kind: fault.LinkCut, Link: fault.Replication})
		}
	case 4:
		s.About = "a link is late, and its provider is shut down"
		g.lateLink(Event{}, []string{victim, other})
		first.At += 6 * time.Second
		hit(fault.Fault{Kind: fault.ServerStop, Mode: "fast"})
	default:
		s.About = "an agent hangs, and then another node is lost"
		hit(fault.Fault{Kind: fault.AgentFreeze})
		first.At += 8 * time.Second
		g.loseUnevenly(first, other, false)
	}
}

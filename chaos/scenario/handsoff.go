package scenario

import (
	"time"

	"healer/chaos/fault"
)

func everydayPlots() []plot {
	return []plot{
		{about: "nothing fails, but a link is slow", make: (*draw).slowLink},
		{about: "a node is lost while others lag behind it", make: (*draw).gap},
		{about: "a node is lost while others lag, and the agent that heals it is killed at a step", make: (*draw).healerLost},
		{about: "a node is cut off from all others", make: (*draw).partition},
		{about: "a node is cut off from all others, and more links break", make: func(g *draw) { g.partition(); g.links() }},
		{about: "agents fail", make: (*draw).agents},
		{about: "servers restart, crash and fill up", make: (*draw).servers},
	}
}

// everyday draws a plot around an application that writes the same rows on all nodes, and its releases.
// They run on one node, before, during or after the faults.
func (g *draw) everyday(s *Scenario) {
	p := pick(g, everydayPlots()...)
	p.make(g)
	if g.Deploys {
		node, at := g.node(), time.Duration(0)
		for range 1 + g.dice.IntN(3) {
			at += g.between(100*time.Millisecond, 2*time.Second)
			g.add(Event{At: at, Fault: fault.Fault{Kind: fault.Deploy, Node: node}})
		}
	}
	s.About, s.HandsOff, s.Rivals = p.about, true, s.Seed%10 == 0
	s.DDLTriggers = g.Deploys
	s.Length, s.Afterwards = 5*time.Second, time.Second
	g.workload = Workload{Clients: 1, Pace: 100 * time.Millisecond}
}

func (g *draw) slowLink() {
	ends := g.others()
	g.add(Event{For: 4 * time.Second, Fault: delayed(ends[0], ends[1], g.between(10*time.Millisecond, 200*time.Millisecond))})
}

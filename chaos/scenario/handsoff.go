package scenario

import (
	"fmt"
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
	g.add(Event{For: 4 * time.Second, Fault: fault.Fault{
		Kind: fault.LinkSlow, Link: fault.Replication, Node: ends[0], Peer: ends[1], Delay: g.between(10*time.Millisecond, 200*time.Millisecond),
	}})
}

func (s *Scenario) checkHandsOff() (errs []error) {
	if s.HandsOff && s.Engine == fault.Spock {
		return s.checkWallets()
	}
	if s.HandsOff && (s.Verify || s.HealLinks || s.Readmit || s.Workload.None || len(s.Expect.Lost) > 0) {
		errs = append(errs, fmt.Errorf("hands_off %t: leave out verify, heal_links, readmit, workload.none and expect.lost", s.HandsOff))
	}
	if s.Rivals && !s.HandsOff && !s.Roaming {
		errs = append(errs, fmt.Errorf("rivals %t: add hands_off: true", s.Rivals))
	}
	if s.DDLTriggers && !s.HandsOff && !s.Primary && !s.Roaming && !s.isTrial() { // the DBA of other runs changes each node by itself
		errs = append(errs, fmt.Errorf("ddl_triggers %t: set hands_off, primary or roaming to true", s.DDLTriggers))
	}
	for i, e := range s.Schedule {
		if e.Kind == fault.Deploy && !s.HandsOff && !s.Roaming {
			errs = append(errs, fmt.Errorf("schedule[%d].fault %s: add hands_off: true", i, e.Kind))
		}
	}
	return errs
}

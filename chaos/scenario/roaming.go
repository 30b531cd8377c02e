package scenario

import (
	"cmp"
	"fmt"
	"time"

	"healer/chaos/fault"
	"healer/events"
)

// roam draws the faults for clients that write from node to node: a late link and a frozen agent, in every other pair
// of seeds a lost route, then the loss of a node, and after its rejoin the loss of another.
func (g *draw) roam(s *Scenario) {
	s.Commit = cmp.Or(g.Commit, localCommit)
	s.Name = fmt.Sprintf("roaming-%s-%d", s.Commit, s.Seed)
	s.About = "a link is late, an agent freezes, and two nodes are lost in turn while others lag"
	s.Roaming, s.DDLTriggers = true, true
	g.workload = Workload{None: true}

	g.lateLink(Event{At: g.soon()}, g.others())
	victims := g.others()
	frozen := fault.Fault{Kind: fault.AgentFreeze, Node: victims[2]} // an agent takes only one fault
	g.add(Event{At: g.between(time.Second, 3*time.Second), For: 4 * time.Second, Fault: frozen})
	next := g.between(9*time.Second, 10*time.Second)
	if s.Seed/2%2 == 0 {
		s.About += "; before that, two nodes lose their route"
		next = g.loseRoute(next, g.others()) + g.between(5*time.Second, 8*time.Second)
	}
	g.loseUnevenly(Event{At: next}, victims[0], s.Seed%2 == 0)
	second := Event{After: string(events.NodeRejoined), At: g.between(time.Second, 2*time.Second)}
	back := g.loseUnevenly(second, victims[1], s.Seed%2 == 1)
	survivors := g.others(victims[1])
	switch s.Seed % 3 {
	case 1:
		s.About += "; a link between the survivors is late too"
		g.lateLink(second, survivors)
	case 2:
		s.About += "; the second returns behind a late link"
		second.At = back - time.Second
		g.lateLink(second, []string{survivors[0], victims[1]})
	}
}

// roamAndDeploy draws one plot for these clients, and four releases: one before the faults, two during and one after.
func (g *draw) roamAndDeploy(s *Scenario) {
	all := append(everydayPlots(),
		plot{about: "a link is late", make: func(g *draw) { g.lateLink(Event{}, g.others()) }},
		plot{about: "a node dies with unsent commits", make: func(g *draw) { g.loseUnevenly(Event{}, g.node(), true) }},
	)
	p := all[s.Seed%uint64(len(all))]
	p.make(g)
	s.Commit = cmp.Or(g.Commit, localCommit)
	s.Name, s.About = fmt.Sprintf("deploys-%s-%d", s.Commit, s.Seed), p.about
	s.Roaming, s.DDLTriggers, s.Rivals = true, true, s.Seed%10 == 0
	g.workload = Workload{None: true}

	const calm = 4 * time.Second
	end := calm
	for i, e := range g.events {
		if e.After == "" {
			g.events[i].At += calm
			end = max(end, calm+e.At+e.For)
		}
	}
	deploy := func(count int, from, to time.Duration) {
		for range count {
			g.add(Event{At: g.between(from, to), Fault: fault.Fault{Kind: fault.Deploy, Node: g.node()}})
		}
	}
	deploy(1, time.Second, calm/2)
	deploy(2, calm, end)
	deploy(1, end, end+2*calm)
}

// lateLink delays the changes of the first node to the second. For counts from the proof, which takes twice the delay.
func (g *draw) lateLink(e Event, ends []string) {
	e.For = 2 * time.Second
	e.Fault = delayed(ends[0], ends[1], g.between(1500*time.Millisecond, 3*time.Second))
	g.add(e)
}

// loseRoute keeps two nodes and their agents from each other's servers, for long enough that a third relays. It returns
// when the route is back.
func (g *draw) loseRoute(at time.Duration, ends []string) time.Duration {
	const lasting = 20 * time.Second
	kind := pick(g, fault.LinkCut, fault.LinkRefuse)
	for _, layer := range []fault.Layer{fault.Replication, fault.SQL} {
		for i := range 2 {
			g.add(Event{At: at, For: lasting, Fault: fault.Fault{Kind: kind, Link: layer, Node: ends[i], Peer: ends[1-i]}})
		}
	}
	return at + lasting
}

// loseUnevenly kills a node of which one survivor has less than the others. With unsent, its last transactions reach
// nobody. It returns when the node is back.
func (g *draw) loseUnevenly(start Event, victim string, unsent bool) time.Duration {
	gone := start.At + g.between(1500*time.Millisecond, 2500*time.Millisecond)
	back := gone + g.between(4*time.Second, 6*time.Second)
	from := func(at time.Duration, f fault.Fault) {
		f.Node = victim
		g.add(Event{After: start.After, At: at, For: back - at, Fault: f})
	}
	from(start.At, fault.Fault{Kind: fault.LinkCut, Link: fault.Replication, Peer: g.others(victim)[0]})
	if unsent {
		from(gone-500*time.Millisecond, fault.Fault{Kind: fault.LinkCut, Link: fault.Replication})
	}
	if unsent && g.Commit == quorumCommit { // the agents receive commits too
		for _, agent := range g.others(victim) {
			cut := fault.Fault{Kind: fault.LinkCut, Link: fault.SQL, Node: agent, Peer: victim}
			g.add(Event{After: start.After, At: gone - 500*time.Millisecond, For: back - gone, Fault: cut})
		}
	}
	from(gone, fault.Fault{Kind: pick(g, fault.NodeKill, fault.NodeKill, fault.ServerKill)})
	return back
}

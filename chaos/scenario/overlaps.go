package scenario

import (
	"fmt"
	"slices"
	"time"

	"healer/chaos/fault"
	"healer/events"
)

// overlapPlots begin with the first node, which is the primary of a new cluster. Their number is odd, so that each
// meets both sizes of cluster.
func overlapPlots() []plot {
	return []plot{
		{about: "the primary's host stalls, and another node fails", make: (*draw).stalledHost},
		{about: "the primary's host stalls and wakes without its agent, and another node fails", make: (*draw).wakesAlone},
		{about: "the primary's server or agent dies alone, and another node fails", make: (*draw).diesAlone},
		{about: "a backend of the primary is killed while its agent is away", make: (*draw).unwatchedCrash},
		{about: "the primary's server is lost, and agents lose their data directories", make: (*draw).amnesia},
		{about: "all hosts go down, and return in any order", make: (*draw).blackout},
		{about: "the primary gets a smart shutdown, and another node fails", make: (*draw).smartShutdown},
		{about: "the primary is lost while healing is paused", make: (*draw).lostInPause},
		{about: "the primary is cut off, and another node fails", make: (*draw).cutOffBeside},
		{about: "another node fails in the middle of a failover", make: (*draw).midFailover},
		{about: "another node fails in the middle of the old primary's rejoin", make: (*draw).midRejoin},
		{about: "the primary dies and returns, and its successor dies before the rejoin", make: (*draw).successorDies},
		{about: "the primary is lost while a follower is being rebuilt", make: (*draw).lostInRebuild},
		{about: "a follower fails in the middle of a rebuild", make: (*draw).midRebuild},
		{about: "a node that confirms the commits needs a rebuild, in which the primary is lost", make: (*draw).rebuildOfConfirmer},
	}
}

// overlap draws faults that are in force at the same time, and reloads among them.
func (g *draw) overlap(s *Scenario) {
	plots := overlapPlots()
	p := plots[s.Seed%uint64(len(plots))]
	p.make(g)
	if g.dice.IntN(3) > 0 { // otherwise the primary may return in the middle of the takeover
		g.awaitSuccessor()
	}
	if s.Seed/2%2 == 0 {
		g.holdWorkers()
		p.about += ", while all apply workers are held back"
	}
	for range g.dice.IntN(3) {
		g.hit(g.between(200*time.Millisecond, 6*time.Second), 0, fault.Fault{Kind: fault.ServerReload, Node: pick(g, string(Primary), g.node())})
	}
	s.Name, s.About = fmt.Sprintf("overlap-%d", s.Seed), p.about
	s.Primary, s.ListHosts, s.Writers, s.Commit, s.DDLTriggers = true, true, primaryWriter, quorumCommit, true
	s.Tutorial, s.Savepoints = true, true
	s.Afterwards, g.workload = time.Second, Workload{None: true}
}

// awaitSuccessor keeps the first node away until the others serve, unless they may have lost commits with their stores.
func (g *draw) awaitSuccessor() {
	if slices.ContainsFunc(g.events, func(e Event) bool { return e.Kind == fault.AgentWipe }) {
		return
	}
	away := func(e Event) bool { return e.Node == g.nodes[0] && (len(e.Strikes()) > 0 || e.Link == fault.All) }
	var back time.Duration
	for _, e := range g.events {
		if away(e) {
			back = max(back, e.At+e.For)
		}
	}
	for i, e := range g.events {
		if away(e) && e.At+e.For == back {
			g.events[i].AwaitWrites = true
		}
	}
}

// holdWorkers cuts off the subscriptions to the first node, from before the other faults until the role can have moved. Only the agents
// then confirm its commits.
func (g *draw) holdWorkers() {
	const lead = time.Second
	hold := starved(g.nodes[0], "")
	g.events = slices.DeleteFunc(g.events, func(e Event) bool {
		return e.After == "" && e.Link == hold.Link && e.Node == hold.Node
	})
	for i, e := range g.events {
		if e.After == "" {
			g.events[i].At += lead
		}
	}
	g.hit(lead/2, lead+4*time.Second, hold)
}

// outage draws a length in which the role can move.
func (g *draw) outage() time.Duration { return g.between(4*time.Second, 6*time.Second) }

// partitionOf cuts a node off from all others; only its changes, if this machine makes no partitions.
func (g *draw) partitionOf(node string) fault.Fault {
	f := fault.Fault{Kind: fault.LinkCut, Link: fault.All, Node: node}
	if g.Able != nil && g.Able(f) != nil {
		f.Link = fault.Replication
	}
	return f
}

// mishap takes a node, its server or its agent away for a while, counted from an event if one is named.
func (g *draw) mishap(after string, at time.Duration, node string) {
	faults := pick(g,
		[]fault.Fault{{Kind: fault.NodeKill}},
		[]fault.Fault{{Kind: fault.ServerKill}},
		[]fault.Fault{{Kind: fault.AgentKill}},
		[]fault.Fault{{Kind: fault.ServerFreeze}, {Kind: fault.AgentFreeze}},
		[]fault.Fault{g.partitionOf(node)},
	)
	length := g.between(2*time.Second, 4*time.Second)
	for _, f := range faults {
		f.Node, g.busy = node, nil
		g.add(Event{After: after, At: at, For: length, Fault: f})
	}
}

// another draws a node other than the first; mostly the second, its likely successor.
func (g *draw) another() string { return pick(g, g.nodes[1], g.others(g.nodes[0])[0]) }

// meanwhile lets another node fail during an outage that begins at that time.
func (g *draw) meanwhile(at time.Duration) {
	g.mishap("", at+g.between(0, 3*time.Second), g.another())
}

// loseFirst kills the first node's server, perhaps with its agent, while one node or all lack its last transactions.
func (g *draw) loseFirst(at time.Duration) {
	lag, away := g.between(400*time.Millisecond, 700*time.Millisecond), g.outage()
	g.hit(at, lag+away, starved(g.nodes[0], pick(g, "", g.another())))
	g.hit(at+lag, away, fault.Fault{Kind: pick(g, fault.NodeKill, fault.ServerKill), Node: g.nodes[0]})
}

func (g *draw) stalledHost() { g.stallFirst(fault.AgentFreeze, 0) }

func (g *draw) wakesAlone() { g.stallFirst(fault.AgentKill, 2*time.Second) }

// stallFirst freezes the first node's server. The fault of its agent lasts so much longer.
func (g *draw) stallFirst(agent fault.Kind, longer time.Duration) {
	at, length := g.soon(), g.outage()
	g.hit(at, length, fault.Fault{Kind: fault.ServerFreeze, Node: g.nodes[0]})
	g.hit(at, length+longer, fault.Fault{Kind: agent, Node: g.nodes[0]})
	g.meanwhile(at + longer)
}

func (g *draw) diesAlone() {
	at := g.soon()
	g.hit(at, g.outage(), fault.Fault{Kind: pick(g, fault.ServerKill, fault.PostmasterKill, fault.AgentKill), Node: g.nodes[0]})
	g.meanwhile(at)
}

// unwatchedCrash may also keep the other agents from closing the server when it has recovered.
func (g *draw) unwatchedCrash() {
	at, length := g.soon(), g.outage()
	g.hit(at, length, fault.Fault{Kind: pick(g, fault.AgentKill, fault.AgentFreeze), Node: g.nodes[0]})
	if g.dice.IntN(2) == 0 {
		g.hit(at, length, g.partitionOf(g.nodes[0]))
	}
	g.hit(at+300*time.Millisecond, 2*time.Second, fault.Fault{Kind: fault.ProcessKill, Process: fault.Backend, Node: g.nodes[0]})
}

func (g *draw) amnesia() {
	at := g.soon()
	g.hit(at, g.outage(), fault.Fault{Kind: fault.ServerKill, Node: g.nodes[0]})
	at += g.between(0, 3*time.Second)
	for _, node := range g.others()[:pick(g, 1, len(g.nodes)/2+1, len(g.nodes))] {
		g.hit(at, g.between(time.Second, 2*time.Second), fault.Fault{Kind: fault.AgentWipe, Node: node})
	}
}

// blackout takes the other hosts at the same instant as the primary's, or when the role may have moved.
func (g *draw) blackout() {
	at, lead := g.soon(), pick(g, 0, g.between(500*time.Millisecond, 3*time.Second))
	g.hit(at, lead+g.between(time.Second, 5*time.Second), fault.Fault{Kind: fault.NodeKill, Node: g.nodes[0]})
	for _, node := range g.nodes[1:] {
		g.hit(at+lead, g.between(time.Second, 4*time.Second), fault.Fault{Kind: fault.NodeKill, Node: node})
	}
}

// smartShutdown has the other fault early, because nobody knows how long the shutdown takes.
func (g *draw) smartShutdown() {
	at := g.soon()
	g.hit(at, 2*time.Second, fault.Fault{Kind: fault.ServerStop, Mode: "smart", Node: g.nodes[0]})
	g.mishap("", at+g.between(0, 1500*time.Millisecond), g.another())
}

func (g *draw) lostInPause() {
	at := g.soon()
	g.hit(at, 8*time.Second, fault.Fault{Kind: fault.Pause, Node: pick(g, "", g.nodes[0], g.another())})
	g.loseFirst(at + 500*time.Millisecond)
}

func (g *draw) cutOffBeside() {
	at := g.soon()
	g.hit(at, g.outage(), g.partitionOf(g.nodes[0]))
	g.meanwhile(at)
}

func (g *draw) midFailover() {
	g.loseFirst(g.soon())
	after := pick(g, events.NodeFailed, events.RecoveryStarted)
	g.mishap(string(after), g.between(0, 100*time.Millisecond), g.another())
}

func (g *draw) midRejoin() {
	g.loseFirst(g.soon())
	g.mishap(string(events.NodeReturned), g.between(0, 300*time.Millisecond), pick(g, string(Primary), g.another()))
}

// successorDies holds up the rejoin, by keeping the successor's changes from the first node.
func (g *draw) successorDies() {
	g.loseFirst(g.soon())
	g.awaitSuccessor()
	g.add(Event{
		After: string(events.PrimaryChanged), At: time.Second, For: 10 * time.Second, Until: string(events.NodeRejoined),
		Fault: starved(string(Primary), g.nodes[0]),
	})
	g.add(Event{
		After: string(events.NodeReturned), For: g.outage(), AwaitWrites: true,
		Fault: fault.Fault{Kind: pick(g, fault.NodeKill, fault.ServerKill), Node: string(Primary)},
	})
}

package scenario

import (
	"slices"
	"time"

	"healer/chaos/fault"
)

// The roles in a scenario whose clients follow the primary. They need no event: Primary is the node that has taken
// the clients' latest session when the fault is made, Next and Third are those after it, in a circle.
const (
	Primary Role = "@primary"
	Next    Role = "@next"
	Third   Role = "@third"
)

func places() []Role { return []Role{Primary, Next, Third} }

// The values of Writers.
const (
	allWriters    = "all"
	primaryWriter = "primary"
)

// follow draws a plot around clients that follow the primary. Odd seeds have a partition.
func (g *draw) follow(s *Scenario) {
	plots := []plot{
		{about: "the role is handed over while a third node lags", make: (*draw).besideLaggard},
		{about: "the role is handed over while a third node is stopped", make: (*draw).besideStopped},
		{about: "one primary after the other is lost with unsent transactions, and returns", make: (*draw).chain},
		{about: "the primary's agent hangs or is killed", make: (*draw).hungAgent},
		{about: "HAProxy is reloaded, and then the role moves", make: (*draw).reloaded},
	}
	if s.Seed%2 == 1 {
		plots = []plot{
			{about: "the primary is cut off from all others", make: (*draw).cutOff},
			{about: "the primary's packets pass only one way", make: (*draw).oneWay},
			{about: "the primary is cut off, and later its successor is lost", make: func(g *draw) { g.failover(g.isolate(g.soon()) + g.between(time.Second, 2500*time.Millisecond)) }},
			{about: "the role is handed over while a third node is cut off", make: (*draw).besidePartition},
			{about: "HAProxy is reloaded, and then the primary is cut off", make: func(g *draw) { g.isolate(g.reload(g.soon())) }},
		}
	}
	if s.Commit == quorumCommit {
		plots = append(quorumPlots(s), plots...)
	}
	if g.Absences || g.Lasting > 0 {
		plots = g.unattended(s)
	}
	// In turn, so that twenty seeds have every plot with both values of writers; 28 with a quorum.
	p := plots[s.Seed/4%uint64(len(plots))]
	p.make(g)
	if len(g.events) == 0 { // this machine makes no partitions
		g.handOver(g.soon())
	}
	s.About, s.Primary, s.Writers = p.about, true, g.Writers
	if s.Writers == "" {
		s.Writers = []string{allWriters, primaryWriter}[s.Seed/2%2]
	}
	s.Afterwards, g.workload = time.Second, Workload{None: true}
}

// soon draws the time of the first fault.
func (g *draw) soon() time.Duration { return g.between(500*time.Millisecond, time.Second) }

// hit adds a fault, and returns when it ends. It may have the role of an earlier one, which is another node by then.
func (g *draw) hit(at, length time.Duration, f fault.Fault) time.Duration {
	g.busy = nil
	g.add(Event{At: at, For: length, Fault: f})
	return at + length
}

// handOver moves the role to the next node, by a switchover or by SIGTERM.
func (g *draw) handOver(at time.Duration) {
	if g.dice.IntN(4) == 0 {
		g.hit(at, g.between(time.Second, 2*time.Second), fault.Fault{Kind: fault.AgentStop, Node: string(Primary)})
		return
	}
	g.switchover(at)
}

func (g *draw) switchover(at time.Duration) {
	g.hit(at, 0, fault.Fault{Kind: fault.Switchover, Node: string(Primary), Peer: string(Next)})
}

// beside hands the role over during a fault of the third node, and to that node once the fault is over.
func (g *draw) beside(f fault.Fault, handOver func(time.Duration)) {
	at := g.soon()
	over := g.hit(at, g.between(2500*time.Millisecond, 4*time.Second), f)
	handOver(at + g.between(400*time.Millisecond, time.Second))
	g.switchover(over + g.between(500*time.Millisecond, 2*time.Second))
}

func (g *draw) besideLaggard() {
	f := pick(g, fault.Fault{Kind: fault.LinkCut}, fault.Fault{Kind: fault.LinkSlow, Delay: g.between(500*time.Millisecond, time.Second)})
	f.Link, f.Node, f.Peer = fault.Replication, string(Primary), string(Third)
	g.beside(f, g.handOver)
}

// besideStopped has no SIGTERM: two agents of three would be gone.
func (g *draw) besideStopped() {
	g.beside(fault.Fault{Kind: pick(g, fault.ServerStop, fault.ServerKill, fault.NodeKill), Node: string(Third)}, g.switchover)
}

func (g *draw) besidePartition() {
	f := fault.Fault{Kind: fault.LinkCut, Link: fault.All, Node: string(Third), Peer: pick(g, "", string(Primary))}
	g.beside(f, g.switchover)
}

// failover loses the primary while one node or all lack its last transactions, and returns when it is back.
func (g *draw) failover(at time.Duration) time.Duration {
	lag, away := g.between(300*time.Millisecond, 600*time.Millisecond), g.between(2*time.Second, 3*time.Second)
	g.hit(at, lag+away, starved(string(Primary), pick(g, "", "", string(Next), string(Third))))
	return g.hit(at+lag, away, fault.Fault{Kind: pick(g, fault.NodeKill, fault.NodeKill, fault.ServerKill), Node: string(Primary)})
}

func (g *draw) chain() {
	back := g.failover(g.soon())
	back = g.failover(back + g.between(200*time.Millisecond, 2*time.Second))
	if g.dice.IntN(3) == 0 {
		g.failover(back + g.between(200*time.Millisecond, time.Second))
	}
}

// hang takes the primary's agent away for longer than HAProxy needs to notice, and returns when it is back.
func (g *draw) hang(at time.Duration) time.Duration {
	return g.hit(at, g.between(3500*time.Millisecond, 5*time.Second), fault.Fault{Kind: pick(g, fault.AgentFreeze, fault.AgentFreeze, fault.AgentKill), Node: string(Primary)})
}

func (g *draw) hungAgent() {
	at := g.soon()
	if g.dice.IntN(2) == 0 {
		g.hit(at/2, 5*time.Second, fault.Fault{Kind: fault.LinkSlow, Link: fault.Replication, Node: string(Primary), Delay: g.between(50*time.Millisecond, 300*time.Millisecond)})
	}
	g.switchover(g.hang(at) + g.between(500*time.Millisecond, 1500*time.Millisecond))
}

// reload returns a time at which some sessions are with the old worker, and some with the new one.
func (g *draw) reload(at time.Duration) time.Duration {
	return g.hit(at, 0, fault.Fault{Kind: fault.HAProxyReload}) + g.between(700*time.Millisecond, 1200*time.Millisecond)
}

func (g *draw) reloaded() {
	at := g.reload(g.soon())
	if g.dice.IntN(3) == 0 {
		g.hang(at)
		return
	}
	g.handOver(at)
	g.switchover(g.reload(at + 2500*time.Millisecond))
}

// isolate cuts the primary off from all other nodes, but not from its clients, and returns when that ends.
func (g *draw) isolate(at time.Duration) time.Duration {
	return g.hit(at, g.between(3*time.Second, 4500*time.Millisecond), fault.Fault{Kind: fault.LinkCut, Link: fault.All, Node: string(Primary)})
}

func (g *draw) cutOff() {
	g.switchover(g.isolate(g.soon()) + g.between(time.Second, 2500*time.Millisecond))
}

func (g *draw) oneWay() {
	g.hit(g.soon(), g.between(3500*time.Millisecond, 5*time.Second), fault.Fault{
		Kind: fault.LinkCut, Link: pick(g, fault.All, fault.Agents, fault.Gossip), Node: string(Primary), Way: pick(g, fault.ToPeer, fault.FromPeer),
	})
}

// placed reports whether the fault names a node by its place beside the primary.
func (e Event) placed() bool {
	return slices.Contains(places(), Role(e.Node)) || slices.Contains(places(), Role(e.Peer))
}

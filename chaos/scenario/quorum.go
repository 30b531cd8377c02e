package scenario

import (
	"time"

	"healer/chaos/fault"
)

// The values of Commit.
const (
	localCommit  = "local"
	quorumCommit = "quorum"
)

// quorumPlots are drawn only with commit: quorum; odd seeds have a partition. In each the first node, which is the
// primary of a new cluster, is lost with commits that only just enough others have confirmed.
func quorumPlots(s *Scenario) []plot {
	forGood := func(g *draw, at time.Duration) {
		g.hit(at, 0, fault.Fault{Kind: fault.NodeKill, Node: g.nodes[0]})
		s.Expect.Lost = g.nodes[:1]
	}
	forAWhile := func(g *draw, at time.Duration) {
		g.hit(at, g.between(5*time.Second, 6*time.Second), fault.Fault{Kind: pick(g, fault.NodeKill, fault.ServerKill), Node: g.nodes[0]})
	}
	if s.Seed%2 == 1 {
		return []plot{
			{about: "the primary never returns, and the nodes that confirmed its commits are cut off", make: func(g *draw) {
				forGood(g, g.withoutConfirmers(fault.Fault{Kind: fault.LinkCut, Link: fault.All}))
			}},
			{about: "the primary is lost, and the nodes that confirmed its commits are cut off", make: func(g *draw) {
				forAWhile(g, g.withoutConfirmers(fault.Fault{Kind: fault.LinkCut, Link: fault.All}))
			}},
		}
	}
	return []plot{
		{about: "the primary never returns, and the servers that confirmed its commits are down", make: func(g *draw) {
			forGood(g, g.withoutConfirmers(fault.Fault{Kind: pick(g, fault.ServerKill, fault.ServerStop)}))
		}},
		{about: "the primary never returns, and only just enough nodes have its last commits", make: func(g *draw) {
			_, at := g.starve()
			forGood(g, at)
		}},
	}
}

// starve leaves the first node no more peers than its commits need. It returns them, and a time at which the others lag.
func (g *draw) starve() (confirmers []string, at time.Duration) {
	peers, needed := g.others(g.nodes[0]), len(g.nodes)/2
	at = g.soon()
	for _, p := range peers[needed:] {
		for _, cut := range starving(g.nodes[0], p) {
			g.hit(at, 4*time.Second, cut)
		}
	}
	return peers[:needed], at + g.between(600*time.Millisecond, time.Second)
}

// starving returns the cuts that keep a writer's commits from a peer's server, and from its agent, which confirms them too.
func starving(writer, peer string) []fault.Fault {
	return []fault.Fault{
		{Kind: fault.LinkCut, Link: fault.Replication, Node: writer, Peer: peer},
		{Kind: fault.LinkCut, Link: fault.SQL, Node: peer, Peer: writer},
	}
}

// withoutConfirmers takes every copy of the first node's last commits away for some seconds. It returns a time just after that.
func (g *draw) withoutConfirmers(f fault.Fault) time.Duration {
	confirmers, at := g.starve()
	for _, f.Node = range confirmers {
		g.hit(at, g.between(3*time.Second, 4500*time.Millisecond), f)
	}
	return at + g.between(50*time.Millisecond, 200*time.Millisecond)
}

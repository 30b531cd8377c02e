package api

import (
	"slices"
	"strings"
)

// assessMajority: without a majority of the members nothing is healed and no primary is elected, and only a person can bring it back.
func assessMajority(s Status) []Reason {
	members := len(s.Nodes) + len(s.Witnesses)
	agents, servers := s.absentMembers()
	for _, c := range []struct {
		what   string
		absent []string
	}{{"agents", agents}, {"servers", servers}} {
		present := members - len(c.absent)
		// With detection.quorum: half, one half can judge the other, and goes on without it.
		if len(c.absent) > 0 && (2*present < members || 2*present == members && !s.allJudged(c.absent)) {
			return []Reason{critical("no_majority", "there is no majority (no_majority): the %s of %s are down or out of reach, which leaves %d of %d members; start them",
				c.what, strings.Join(c.absent, ", "), present, members)}
		}
	}
	return nil
}

// absentMembers are those without an agent, and those without a server. An agent that may still be starting is not among them.
func (s Status) absentMembers() (agents, servers []string) {
	for _, n := range s.Nodes {
		down := n.Life == LifeFailed || !n.Reachable && n.Life != LifeUp && n.Life != LifeReturning
		if down {
			servers = append(servers, n.Name)
		}
		missing := slices.ContainsFunc(s.Gossip.Missing, func(m MissingAgent) bool { return m.Name == n.Name })
		if !n.AgentAlive && (down || n.Unwatched || missing) {
			agents = append(agents, n.Name)
		}
	}
	for _, w := range s.Witnesses {
		if !w.AgentAlive {
			agents = append(agents, w.Name)
		}
	}
	return agents, servers
}

// allJudged reports whether these members are all nodes that have failed or left.
func (s Status) allJudged(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return !slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Name == name && (n.Life == LifeFailed || n.Life == LifeLeft) })
	})
}

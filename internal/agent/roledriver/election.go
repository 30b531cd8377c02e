package roledriver

import (
	"context"
	"errors"
	"slices"

	"healer/config"
	"healer/detector"
	"healer/internal/agent/datadir"
	"healer/internal/agent/observe"
	"healer/internal/primary"
	"healer/internal/primary/election"
)

// openMember creates the member from the votes in a file, and returns those.
func (r *Driver) openMember(c *config.Config, path string) (saved election.Memory) {
	if err := datadir.ReadJSON(path, &saved); err != nil {
		r.Log.Warn("cannot read this agent's last vote in the election of the primary; continuing without it",
			"error", err)
		saved = election.Memory{}
	}
	r.member = primary.NewMember(primary.Options{
		Rules: election.Rules{
			Self: r.Node, Nodes: r.nodesByPreference(), Witnesses: c.WitnessNames(),
			Lease: observe.Lease(c.Detection), Grace: c.Detection.StartupGrace, AllWrite: !r.oneWriter(),
		},
		Interval: c.Detection.ProbeInterval, Saved: saved,
		Save:  func(m election.Memory) error { return datadir.WriteJSON(path, m) },
		Sense: r.sense, Send: func() { r.Gossip.SendBallot() }, Refuses: r.agentGone, Stopped: r.stopped, Log: r.Log,
	})
	return saved
}

// nodesByPreference returns all nodes in the order in which they are preferred as the primary.
func (r *Driver) nodesByPreference() []string {
	order := slices.Clone(r.config().Primary.Prefer)
	for _, n := range r.config().Nodes {
		if !slices.Contains(order, n.Name) {
			order = append(order, n.Name)
		}
	}
	return order
}

// sense gives the election its input: whether this node could be the primary, which nodes are down, and which are
// certainly dead.
func (r *Driver) sense() (election.Senses, []string) {
	s := r.observer().Sight()
	senses := election.Senses{Fit: r.answer.Load().Fit, Down: s.Down()}
	if r.config().Primary.WaitForLease {
		return senses, nil
	}
	return senses, s.Dead()
}

// agentGone reports whether connections to a member's agent are refused.
func (r *Driver) agentGone(ctx context.Context, node string) bool {
	return errors.Is(r.Gossip.Tell(ctx, node, nil), detector.ErrAgentGone)
}

// stopped reports whether a member's agent is certainly not running. A refused connection is not proof, because a
// firewall can cause it too. So stopped also counts the agents' probe sessions on that member's server, or on the own
// server if the member is a witness. There must be no more of them than there are agents that this one can hear.
func (r *Driver) stopped(ctx context.Context, member string) bool {
	if r.config().Primary.WaitForLease || !r.agentGone(ctx, member) {
		return false
	}
	heard := slices.DeleteFunc(r.observer().Sight().Agents, func(name string) bool { return name == member })
	if _, isNode := r.config().Node(member); !isNode {
		member = r.Node
	}
	watching, err := r.server(member).Agents(ctx)
	return err == nil && watching <= len(heard)
}

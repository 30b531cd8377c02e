package gossip

import "encoding/json"

// Ballots is an agent's part in the election of the primary. Its ballot travels with its evidence, so that the
// election needs no messages of its own while nothing changes. Agents that do not know of it ignore it.
// The methods are called under memberlist's locks: they never block.
type Ballots interface {
	// Own returns this agent's current ballot in the election of the primary, to be sent to the other agents.
	Own() json.RawMessage
	// Hear takes what a configured member has said.
	Hear(member string, ballot json.RawMessage)
}

func (c Config) ownBallot() json.RawMessage {
	if c.Ballots == nil {
		return nil
	}
	return c.Ballots.Own()
}

// SendBallot sends this agent's ballot to every member now, best effort.
func (g *Gossip) SendBallot() {
	if g.conflicts.refused() != nil {
		return
	}
	m := message{From: g.cfg.Self, ID: g.roster.self.ID, Ballot: g.cfg.ownBallot()}
	b, err := encode(m)
	if err != nil {
		g.log.Warn("cannot send this agent's vote for the primary", "error", err)
		return
	}
	g.sendAll([][]byte{b})
	g.stream(m)
}

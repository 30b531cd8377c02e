package status

import (
	"time"

	"healer/api"
	"healer/detector/gossip"
	"healer/internal/file/tlsfile"
)

// Certificate is the certificate that the agent presents at an endpoint.
type Certificate struct {
	Endpoint string
	Files    *tlsfile.Source
}

// status returns the certificate's expiry, and any problem with its files.
func (d Certificate) status() api.Certificate {
	s := d.Files.Status()
	out := api.Certificate{Door: d.Endpoint, NotAfter: s.NotAfter}
	if s.Problem != nil {
		out.Problem = s.Problem.Error()
	}
	return out
}

// conflictShown is how long after its last message the status still shows a second agent with this agent's name.
const conflictShown = time.Minute

// gossipOf converts the state of gossip for the API.
func gossipOf(g gossip.Status, now time.Time) api.Gossip {
	out := api.Gossip{Encrypted: g.Encrypted, Keys: g.Keys, KeyProblem: g.KeyProblem}
	for _, m := range g.Missing {
		out.Missing = append(out.Missing, api.MissingAgent(m))
	}
	for _, r := range g.Refusals {
		out.Refused = append(out.Refused, api.GossipRefusal{
			Reason: string(r.Reason), Count: r.Count, Last: r.Last, From: r.From, Detail: r.Detail,
		})
	}
	if g.Conflict != nil && now.Sub(g.ConflictAt) < conflictShown {
		out.SecondAgent = &api.SecondAgent{
			Addr: g.Conflict.Refused.Addr, Since: g.Conflict.Refused.Since, Seen: g.ConflictAt,
		}
	}
	return out
}

// addOwn adds the state of the agent's own servers and connections.
func (src *Source) addOwn(s *api.Status) {
	bus := src.Bus.Status()
	s.NATS = api.NATS{
		Connected: bus.Connected, Problem: bus.Problem, StreamReady: bus.StreamReady, OutboxDepth: bus.Pending,
	}
	if src.Broker != nil {
		s.NATS.Refused = src.Broker.Refused()
	}
	s.Gossip = gossipOf(src.Gossip.Status(), time.Now())
	s.Hooks = src.Hooks.Status()
	s.AgentFindings = src.Findings()
	s.WALUnlimited = src.Disk.Reading().Unlimited
	for _, c := range src.Certificates {
		s.Certificates = append(s.Certificates, c.status())
	}
}

package api

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"healer/internal/codes"
)

// Gossip is the state of the agent's gossip. A problem with it does not stop healing, but
// may cut agents off from each other.
type Gossip struct {
	// Encrypted says whether there are keys, Keys how many are accepted.
	Encrypted bool `json:"encrypted"`
	Keys      int  `json:"keys"`
	// KeyProblem is why the latest change of the key file is not in use.
	KeyProblem string `json:"key_problem,omitempty"`
	// Missing are the agents that have been missing for longer than agents of a cluster
	// take to start.
	Missing []MissingAgent `json:"missing,omitempty"`
	// Refused is what was refused since the agent's start, by reason.
	Refused []GossipRefusal `json:"refused,omitempty"`
	// SecondAgent is another agent that uses this one's name, while it does.
	SecondAgent *SecondAgent `json:"second_agent,omitempty"`
}

// GossipRefusal counts what was refused for one reason.
type GossipRefusal struct {
	// Reason is other_cluster, wrong_key, not_encrypted, encrypted,
	// not_a_member, name_in_use or malformed.
	Reason string `json:"reason"`
	// Count is the number of packets and connections, Last when the last of them
	// came, From its host and Detail the cluster or member that it named.
	Count  uint64    `json:"count"`
	Last   time.Time `json:"last"`
	From   string    `json:"from,omitempty"`
	Detail string    `json:"detail,omitempty"`
}

// MissingAgent is an agent from which this one receives nothing.
type MissingAgent struct {
	// Name is its node or witness, Addr its configured address, Since when it began to be
	// missing, Problem why the last attempt to reach it failed.
	Name    string    `json:"name"`
	Addr    string    `json:"addr"`
	Since   time.Time `json:"since"`
	Problem string    `json:"problem,omitempty"`
}

// SecondAgent is an agent that was refused because its name is in use.
type SecondAgent struct {
	// Addr is where it gossips, Since when it started by its own clock, Seen
	// when it was last reported.
	Addr  string    `json:"addr"`
	Since time.Time `json:"since"`
	Seen  time.Time `json:"seen"`
}

func assessGossip(s Status) (out []Reason) {
	if p := s.Gossip.KeyProblem; p != "" {
		out = append(out, degraded("gossip_keys/"+s.Agent, "gossip: the key file could not be loaded, so the previous keys stay in use: %s", p))
	}
	if second := s.Gossip.SecondAgent; second != nil {
		out = append(out, degraded("second_agent/"+s.Agent, "%s: a second agent of this name runs at %s and is refused: stop it", s.Agent, second.Addr))
	}
	if why := s.alone(); why != "" {
		out = append(out, degraded("alone/"+s.Agent, "%s", why))
	} else if r, differs := s.otherKey(); differs && len(s.Gossip.Missing) > 0 {
		out = append(out, degraded("other_key", "gossip arrives from %s, but is not encrypted with the same key: %s", r.From, codes.Remedy("wrong_key")))
	}
	return out
}

// alone returns a reason when the agent hears no other although their servers answer, else
// an empty text. A single agent can judge no node.
func (s Status) alone() string {
	if len(s.Gossip.Missing) == 0 || len(s.Gossip.Missing) < len(s.Nodes)+len(s.Witnesses)-1 {
		return ""
	}
	var answer, missing []string
	for _, n := range s.Nodes {
		if n.Name != s.Agent && n.Reachable {
			answer = append(answer, n.Name)
		}
	}
	if len(answer) == 0 {
		return ""
	}
	for _, m := range s.Gossip.Missing {
		missing = append(missing, m.Name+" at "+m.Addr+": "+cmp.Or(m.Problem, "it is reachable, but does not receive this agent's gossip"))
	}
	remedy := "Start the agents, and allow TCP and UDP to their gossip addresses (" + strings.Join(missing, "; ") + ")"
	if _, differs := s.otherKey(); differs {
		remedy = "Their gossip arrives, but is not encrypted with the same key: " + codes.Remedy("wrong_key")
	}
	return fmt.Sprintf("%s: its agent has no contact with any other agent, although the servers of %s answer, so no node failure can be detected. %s",
		s.Agent, strings.Join(answer, " and "), remedy)
}

// otherKey finds gossip that the agent has lately refused for its encryption.
func (s Status) otherKey() (GossipRefusal, bool) {
	for _, r := range s.Gossip.Refused {
		if codes.KeysDiffer(r.Reason, s.At.Sub(r.Last)) {
			return r, true
		}
	}
	return GossipRefusal{}, false
}

func collectGossip(s Status, set func(string, float64, ...string)) {
	set("gossip_encrypted", one(s.Gossip.Encrypted))
	set("gossip_key_problem", one(s.Gossip.KeyProblem != ""))
	set("gossip_second_agent", one(s.Gossip.SecondAgent != nil))
}

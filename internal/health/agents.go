package health

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"healer/api"
	"healer/config"
	"healer/internal/codes"
	"healer/internal/setup/listen"
	"healer/topology"
)

// agents checks the communication between agents. It reports agents that cannot be queried or whose gossip the others do not
// receive, and addresses such as localhost that mean a different host on each machine. Gossip cannot be checked if no agent
// answers.
func agents(f Facts) []Finding {
	var out []Finding
	add := func(name string, p Finding) { out = append(out, f.ofAgent(name, p)) }
	for _, m := range local(f.Config.Members()) {
		add(m.Name, codes.New("address_local").
			Reportf(Warning, "the agent's address %s is a local address, which other hosts cannot reach", m.Gossip))
	}
	for _, m := range f.Config.Members() {
		if err := f.Refused[m.Name]; err != nil {
			add(m.Name, codes.New("agent_access").
				Reportf(Warning, "the agent is running, but its API cannot be queried: %s", err))
			continue
		}
		for _, own := range f.Agents[m.Name].AgentFindings {
			add(m.Name, Finding{Code: own.Code, Severity: Warning, Detail: own.Detail, Remedy: own.Remedy})
		}
		var missing []string
		why := ""
		for _, name := range slices.Sorted(maps.Keys(f.Agents)) {
			if heard, problem := receives(f.Agents[name], m.Name); !heard && name != m.Name {
				missing, why = append(missing, name), cmp.Or(why, problem)
			}
		}
		if len(missing) == 0 {
			continue
		}
		if why != "" {
			why = " (" + why + ")"
		}
		if own, answers := f.Agents[m.Name]; answers {
			remedy := fmt.Sprintf("allow TCP and UDP traffic to %s; the agent's log shows the address it listens on, "+
				"which you can change with `listen` under %s in the configuration file", m.Gossip, m.Name)
			if slices.ContainsFunc(own.Gossip.Refused, func(r api.GossipRefusal) bool { return codes.KeysDiffer(r.Reason, own.At.Sub(r.Last)) }) {
				remedy = "its messages arrive, but are encrypted with a different key: " + codes.Remedy("wrong_key")
			}
			add(m.Name, codes.New("agent_unheard").Remedy(remedy).
				Reportf(Blocking, "the agent is running, but %s cannot receive its gossip messages%s, "+
					"so a node failure may go unnoticed", strings.Join(missing, " and "), why))
			continue
		}
		add(m.Name, codes.New("agent_silent").Reportf(Warning, "no agent answers at %s, and %s cannot receive its "+
			"gossip messages%s", m.API, strings.Join(missing, " and "), why))
	}
	return out
}

// noAgents reports that no agent answers although their slots show that agents have run. Before the first start that is not a
// problem.
func noAgents(f Facts) []Finding {
	ran := slices.ContainsFunc(f.Observation.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.Slots, func(s topology.Slot) bool { return s.Kind == topology.SlotRecovery || s.Kind == topology.SlotHistory })
	})
	if !ran || len(f.Agents)+len(f.Refused) > 0 {
		return nil
	}
	return []Finding{codes.New("agents_silent").Reportf(Warning, "no agent answers from this host: "+
		"if they are not running, failures are not repaired, and their replication slots retain WAL indefinitely")}
}

// awaitedOperator reports that an agent's status is critical. Only agents know of open questions, held repairs and failed plans.
func awaitedOperator(f Facts) []Finding {
	for _, m := range f.Config.Members() {
		if s := f.Agents[m.Name]; s.State == api.Critical && len(s.Reasons) > 0 {
			return []Finding{codes.New("status_critical").Reportf(Warning, "the agent of %s reports that the cluster "+
				"needs an operator: %s", m.Name, s.Reasons[0])}
		}
	}
	return nil
}

// ofAgent attributes finding p to the agent of a node, or to a witness.
func (f Facts) ofAgent(name string, p Finding) Finding {
	if _, node := f.Observation.Node(name); node {
		p.Node = name
	} else {
		p.Detail = "witness " + name + ": " + p.Detail
	}
	return p
}

// receives reports whether an agent receives the gossip of another member and, if not, why.
func receives(s api.Status, name string) (heard bool, why string) {
	for _, m := range s.Gossip.Missing {
		if m.Name == name {
			why = m.Problem
		}
	}
	for _, n := range s.Nodes {
		if n.Name == name {
			return n.AgentAlive, why
		}
	}
	for _, w := range s.Witnesses {
		if w.Name == name {
			return w.AgentAlive, why
		}
	}
	return true, "" // the member is not in that agent's configuration file
}

// local returns the members whose gossip address is local to each host, such as localhost, unless that is true of all members.
func local(members []config.Witness) []config.Witness {
	elsewhere := func(m config.Witness) bool {
		host, _, err := net.SplitHostPort(m.Gossip)
		return err != nil || !listen.Local(host)
	}
	if !slices.ContainsFunc(members, elsewhere) {
		return nil // a cluster on one host
	}
	return slices.DeleteFunc(slices.Clone(members), elsewhere)
}

// agentFiles reports agents whose list of nodes differs from this configuration file. Agents read their file only at start and on
// reload.
func agentFiles(f Facts) (out []Finding) {
	for _, agent := range slices.Sorted(maps.Keys(f.Agents)) {
		var known []string
		for _, n := range f.Agents[agent].Nodes {
			known = append(known, n.Name)
		}
		slices.Sort(known)
		if len(known) > 0 && !slices.Equal(known, f.Observation.Names()) {
			out = append(out, codes.New("agent_file").
				Reportf(Warning, "the agent of %s is configured with the nodes %s, but this configuration "+
					"file lists %s", agent, strings.Join(known, ", "), strings.Join(f.Observation.Names(), ", ")))
		}
	}
	return out
}

func agentVersions(f Facts) []Finding {
	runs := map[string]string{}
	for name, s := range f.Agents {
		runs[name] = s.Version
	}
	mixed := api.MixedVersions(runs)
	if mixed == "" {
		return nil
	}
	return []Finding{codes.New("mixed_versions").Reportf(Info, "%s", mixed)}
}

package config

import "slices"

// Node is one PostgreSQL server of the mesh, with its agent.
type Node struct {
	// Name is the node's name: [a-z0-9_-], at most 32 bytes.
	Name string
	// DSN connects to the node's database, as a URL or as key=value words.
	DSN string
	// Gossip is the host:port, UDP and TCP, at which the agent gossips.
	Gossip string
	// API is the host:port of the agent's HTTP server.
	API string
	// NATS is empty when NATS.URL names an external one.
	NATS NodeNATS
	// Listen is the IP address on which the agent listens with all its ports; empty
	// means those of the addresses above, as this host resolves them.
	Listen string
}

// Witness is an agent without a server, which counts as a member.
type Witness struct {
	// Name differs from that of any node; Gossip, API and Listen are as a node's.
	Name   string
	Gossip string
	API    string
	// NATS is empty when the witness runs no embedded NATS server.
	NATS   NodeNATS
	Listen string
}

// Node returns the named node, and false when the file has none of that name.
func (c *Config) Node(name string) (Node, bool) {
	i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.Name == name })
	if i < 0 {
		return Node{}, false
	}
	return c.Nodes[i], true
}

// Names returns the nodes' names, sorted.
func (c *Config) Names() []string {
	names := make([]string, 0, len(c.Nodes))
	for _, n := range c.Nodes {
		names = append(names, n.Name)
	}
	slices.Sort(names)
	return names
}

// Witness returns the named witness, and false when the file has none of that
// name.
func (c *Config) Witness(name string) (Witness, bool) {
	i := slices.IndexFunc(c.Witnesses, func(w Witness) bool { return w.Name == name })
	if i < 0 {
		return Witness{}, false
	}
	return c.Witnesses[i], true
}

// Members returns the addresses of all agents: those of the nodes and the witnesses.
func (c *Config) Members() []Witness {
	all := make([]Witness, 0, len(c.Nodes)+len(c.Witnesses))
	for _, n := range c.Nodes {
		all = append(all, n.Agent())
	}
	return append(all, c.Witnesses...)
}

// Agent returns the addresses of the node's agent.
func (n Node) Agent() Witness {
	return Witness{Name: n.Name, Gossip: n.Gossip, API: n.API, NATS: n.NATS, Listen: n.Listen}
}

// WitnessNames returns the witnesses' names, sorted.
func (c *Config) WitnessNames() []string {
	names := make([]string, 0, len(c.Witnesses))
	for _, w := range c.Witnesses {
		names = append(names, w.Name)
	}
	slices.Sort(names)
	return names
}

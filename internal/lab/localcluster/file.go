package localcluster

import (
	"fmt"
	"os"
	"strings"
	"time"
)

// Address is where one node and its agent listen.
type Address struct {
	Node, DSN string
	// Gossip, API, NATS and Route are host:port of the agent.
	Gossip, API, NATS, Route string
}

// File is the configuration file of a cluster.
type File struct {
	Cluster string
	Nodes   []Address
	// Broker is the URL of an external NATS server; empty if the agents embed theirs.
	Broker string
	// FailoverGrace is detection.failover_grace; zero leaves the default.
	FailoverGrace time.Duration
	// Settings are further lines.
	Settings string
}

// String returns the content of the file. Its nodes come last, so that one can be appended.
func (f File) String() string {
	var b strings.Builder
	// These servers are killed over and over: none of them shall count as flapping.
	fmt.Fprintf(&b, "cluster: %s\ndetection:\n  flap_after: 1000\n", f.Cluster)
	if f.FailoverGrace > 0 {
		fmt.Fprintf(&b, "  failover_grace: %s\n", f.FailoverGrace)
	}
	if f.Broker != "" {
		fmt.Fprintf(&b, "nats: {url: %q}\n", f.Broker)
	}
	if settings := strings.TrimSpace(f.Settings); settings != "" {
		b.WriteString(settings + "\n")
	}
	b.WriteString("nodes:\n")
	for _, n := range f.Nodes {
		fmt.Fprintf(&b, "  - name: %s\n    dsn: %q\n    gossip: %q\n    api: %q\n", n.Node, n.DSN, n.Gossip, n.API)
		if f.Broker == "" {
			fmt.Fprintf(&b, "    nats: {client: %q, cluster: %q}\n", n.NATS, n.Route)
		}
	}
	return b.String()
}

// With returns the file with each node's address changed.
func (f File) With(change func(Address) Address) File {
	nodes := make([]Address, len(f.Nodes))
	for i, n := range f.Nodes {
		nodes[i] = change(n)
	}
	f.Nodes = nodes
	return f
}

// Write writes the file.
func (f File) Write(path string) error { return os.WriteFile(path, []byte(f.String()), 0o600) }

package discover

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"healer/config"
	"healer/internal/setup/hostfiles"
	"healer/internal/setup/initial"
	"healer/postgres/conninfo"
)

// ports are the first ports of the agents. Further agents on the same host use the next ones.
type ports struct{ gossip, api, nats, route int }

// makeWay moves the ports that no flag has given past those of so many other clusters on the same hosts.
func (p *ports) makeWay(clusters int, given func(flag string) bool) (moved bool) {
	const portsPerCluster = 10
	for flag, port := range map[string]*int{"gossip-port": &p.gossip, "api-port": &p.api, "nats-port": &p.nats, "nats-cluster-port": &p.route} {
		if clusters > 0 && !given(flag) {
			*port, moved = *port+clusters*portsPerCluster, true
		}
	}
	return moved
}

// plan is a cluster file before it is written.
type plan struct {
	Cluster string    `json:"cluster"`
	Engine  string    `json:"engine"`
	Nodes   []planned `json:"nodes"`
	// Writers are the nodes that clients write to.
	Writers config.Writers `json:"writers"`
	// Commit says when a commit is acknowledged.
	Commit config.Commit `json:"commit"`
	// Named says how the names of the nodes were found.
	Named string `json:"named_by"`
	// Notes are points that an operator has to check.
	Notes []string `json:"notes"`
	// Secrets is what was written for a secured cluster.
	Secrets *hostfiles.Plan `json:"secrets,omitempty"`
	// settings are further lines of the file.
	settings string
}

// write says where clients write. The default is shown as a comment, so that a line that is added later can set the key.
func (p *plan) write(w config.Writers) {
	p.Writers = w
	if w == config.WritersPrimary {
		p.settings += "writers: primary      # the other nodes are read-only; all: clients write to any node (docs/reference/configuration.md#writers)\n"
		if p.Engine == string(config.EngineNative) {
			p.settings += "roles: {follow: true} # the other nodes get the primary's roles, passwords and database settings (docs/start/roles.md)\n"
		}
		return
	}
	p.settings += "# writers: primary    # the other nodes are read-only, and sequences stay as they are (docs/reference/configuration.md#writers)\n"
	p.Notes = append(p.Notes, "clients may write to all nodes, so new sequences count by 10: for an application that was written for one server, "+
		"set writers to primary (--writers primary)")
}

// trust writes schema.trust with the roles that the operator has named.
func (p *plan) trust(m mesh, named []string) {
	if len(named) == 0 {
		p.raiseTrust(m)
		return
	}
	var roles []string
	for _, role := range named {
		roles = append(roles, yamlString(role))
	}
	p.settings += trustLine(strings.Join(roles, ", "))
}

func trustLine(list string) string {
	return "schema: {trust: [" + list + "]}    # the roles that may have Healer's rights (docs/operating/security.md#owners-of-tables)\n"
}

func (p *plan) limitSlots(size string) {
	if size != "" {
		p.settings += "slots: {max_bytes: " + size + "}    # the WAL that a server retains for a lost node (docs/operating/nodes.md#a-long-absence)\n"
	}
}

// raiseTrust shows schema.trust as a comment: whether a role may have Healer's rights is for a person to say.
func (p *plan) raiseTrust(m mesh) {
	var roles []string
	for _, n := range m.nodes {
		for _, role := range n.Untrusted {
			roles = append(roles, yamlString(role))
		}
	}
	if len(roles) == 0 {
		return
	}
	slices.Sort(roles)
	list := strings.Join(slices.Compact(roles), ", ")
	p.settings += "# " + trustLine(list)
	p.Notes = append(p.Notes, "a migration run by "+list+" is not replicated if a default, a check or an index calls a function of that role: "+
		"list the role in schema.trust if you trust it with Healer's privileges")
}

// secure makes the file use secrets.
func (p *plan) secure() {
	p.settings += hostfiles.Setting
	p.Notes = append(p.Notes, "after every change of this file run `healer secure`, which updates the hosts' directories")
}

type planned struct {
	Name string `json:"name"`
	// Server is host:port/database.
	Server   string   `json:"server"`
	DSN      string   `json:"dsn"`
	Gossip   string   `json:"gossip"`
	API      string   `json:"api"`
	Client   string   `json:"nats_client"`
	Route    string   `json:"nats_cluster"`
	SystemID string   `json:"system_id"`
	Version  int      `json:"version"`
	Reads    []string `json:"reads_from"`
}

// planOf makes the file for a mesh.
func planOf(cluster string, m mesh, p ports, environ []string) plan {
	out := plan{Cluster: cluster, Engine: string(m.nodes[0].engine()), Notes: m.notes}
	var all []hints
	for _, n := range m.nodes {
		all = append(all, n.hints(m.nodes))
	}
	names, how := nameAll(all)
	out.Named = how
	nameOf := map[*node]string{}
	for i, n := range m.nodes {
		nameOf[n] = names[i]
	}
	m.nodes = slices.SortedStableFunc(slices.Values(m.nodes), func(a, b *node) int { return strings.Compare(nameOf[a], nameOf[b]) })
	hosts, secret := map[string]int{}, conninfo.Variable(environ, "PGPASSWORD") != ""
	for i, n := range m.nodes {
		host := agentHost(n.host())
		at := func(first int) string { return net.JoinHostPort(host, strconv.Itoa(first+hosts[host])) }
		clean := n.dsn.Without(conninfo.Secrets()...)
		secret = secret || len(clean) < len(n.dsn)
		out.Nodes = append(out.Nodes, planned{
			Name: nameOf[n], Server: n.where(), DSN: clean.String(), SystemID: n.SystemID, Version: n.Version,
			Gossip: at(p.gossip), API: at(p.api), Client: at(p.nats), Route: at(p.route), Reads: n.readsFrom(nameOf),
		})
		hosts[host]++
		out.alike(n, m.nodes[:i], nameOf)
	}
	out.advise(m, secret)
	return out
}

// hints are the texts from which the node's name may be found.
func (n *node) hints(all []*node) hints {
	h := hints{node: n.NodeName, cluster: n.ClusterName, host: n.host()}
	for _, l := range n.reads {
		h.own = append(h.own, l.Name+" "+l.Slot)
		info, _ := conninfo.ParseStored(l.ConnInfo) // it was read before
		h.applications = append(h.applications, info.Get("application_name"))
	}
	for _, other := range all {
		for _, l := range other.reads {
			if l.from == n {
				h.readers = append(h.readers, l.Name+" "+l.Slot)
			}
		}
	}
	return h
}

func (n *node) readsFrom(names map[*node]string) []string {
	out := []string{}
	for _, l := range n.reads {
		if name := names[l.from]; name != "" {
			out = append(out, name)
		}
	}
	return out
}

// alike notes unexpected differences between a node and those before it.
func (p *plan) alike(n *node, before []*node, names map[*node]string) {
	for _, a := range slices.Sorted(maps.Keys(n.ways)) {
		if a != n.where() {
			p.Notes = append(p.Notes, fmt.Sprintf("subscriptions connect to %s at %s, but this file has %s: use an address that every agent can reach", names[n], a, n.where()))
		}
	}
	for _, other := range before {
		if other.SystemID == n.SystemID && other.StartedAt != n.StartedAt {
			p.Notes = append(p.Notes, fmt.Sprintf("%s and %s have the same system identifier, as copies of one server do", names[other], names[n]))
		}
	}
}

// advise adds notes on what the servers cannot tell.
func (p *plan) advise(m mesh, secret bool) {
	add := func(format string, args ...any) { p.Notes = append(p.Notes, fmt.Sprintf(format, args...)) }
	add("the names of the nodes come from %s; change them before the first agent starts", p.Named)
	add("gossip, api and nats are where the agents listen: hosts and ports that every agent's host reaches")
	if secret {
		add("no password is in this file: put it into a file that only the agent's user can read (0600), one line " +
			"`host:port:database:user:password` for each server, and write passfile=/that/file into each dsn")
	}
	for _, n := range m.nodes {
		if f := n.dsn.Get("passfile"); f != "" {
			add("%s must exist on every agent's host, readable only by the agent's user", f)
			break
		}
	}
	for i, n := range m.nodes {
		if conninfo.Local(n.host()) && len(m.nodes) > 1 {
			add("%s is at %s, which can be reached only from its own host: if the agents run on several hosts, use its network address", p.Nodes[i].Name, p.Nodes[i].Server)
			break
		}
	}
	for i, n := range m.nodes {
		if servers(n.dsn) > 1 {
			add("%s has several servers, and its agent was assigned to the first: use a host that survives a failover, and set detection.failover_grace (docs/operating/failover.md)", p.Nodes[i].Name)
		}
	}
	if len(m.nodes) == 2 {
		add("two nodes need a witness: without one Healer only advises (docs/reference/detection.md#witnesses)")
	}
}

// text is the content of the file.
func (p plan) text() string {
	var b strings.Builder
	b.WriteString("# The cluster's file, the same on every host. Made by `healer init`, then yours.\n# Look at this before the first agent starts:\n#\n")
	for _, n := range p.Notes {
		b.WriteString("#   - " + strings.ReplaceAll(n, "\n", " ") + "\n")
	}
	fmt.Fprintf(&b, "\ncluster: %s\n%s", p.Cluster, initial.Settings(config.Engine(p.Engine)))
	b.WriteString(p.settings + "nodes:\n")
	for _, n := range p.Nodes {
		fmt.Fprintf(&b, "  # PostgreSQL %s, system identifier %s\n  - name: %s\n    dsn: %s\n    gossip: %s\n    api: %s\n    nats: {client: %s, cluster: %s}\n",
			release(n.Version), n.SystemID, n.Name, yamlString(n.DSN), yamlString(n.Gossip), yamlString(n.API), yamlString(n.Client), yamlString(n.Route))
	}
	if p.Engine == string(config.EngineNative) {
		b.WriteString("# For nodes that have standbys of their own (docs/operating/failover.md):\n# detection: {failover_grace: 30s}\n")
	}
	return b.String()
}

func release(v int) string { return fmt.Sprintf("%d.%d", v/10000, v%10000) }

// yamlString quotes a text as JSON, which is valid YAML.
func yamlString(s string) string {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	_ = e.Encode(s) // never fails for a string
	return strings.TrimSpace(b.String())
}

// agentHost is the host of the agent next to the server.
func agentHost(serverHost string) string {
	if conninfo.Local(serverHost) {
		return "127.0.0.1"
	}
	return serverHost
}

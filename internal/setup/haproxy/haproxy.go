// Package haproxy writes a configuration of HAProxy, 2.6 or later, that sends clients where the agents say: one
// port follows /primary, another /writable.
package haproxy

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Server is a node as HAProxy reaches it.
type Server struct {
	Name string
	// Postgres is the host:port that clients are sent to, Agent the one that is asked.
	Postgres, Agent string
}

// Config is what the configuration is made of.
type Config struct {
	Cluster string
	Servers []Server
	// Primary and Writable are the addresses that HAProxy listens on.
	Primary, Writable string
	// Interval is the time between two checks of the primary, and the limit for connecting to an agent.
	Interval time.Duration
	// Verdict is how long the agents may take to declare a node failed. Only then do the others refuse its clients
	// for lack of its commits, so these must not arrive sooner.
	Verdict time.Duration
	// Lag is the limit of /writable; empty for none.
	Lag string
	// TLS is set if the agents use it. CAFile has their CA; empty means the system's.
	TLS    bool
	CAFile string
	// User is the USER or USER:GROUP that HAProxy becomes if root starts it; empty for none.
	User string
	// InDNS reports whether HAProxy is to ask name servers for a name again and again; nil for none.
	InDNS func(name string) bool
}

// DefaultInterval leaves room for a TLS handshake with an agent that is 100 ms away.
const DefaultInterval = 300 * time.Millisecond

const head = `# HAProxy for the PostgreSQL cluster %s, written by: healer config haproxy

global
    maxconn 1000
    log stdout format raw daemon notice
    # After a reload the old process checks no server, and would keep its sessions on an old primary for ever.
    hard-stop-after 30s
%s%s
defaults
    mode tcp
    log global
    option tcpka
    timeout connect 3s
    timeout check 1s
    timeout client 24h
    timeout server 24h
    # HAProxy starts although a name does not resolve.
    default-server init-addr last,libc,none
`

// HAProxy has no condition for its own user id. systemd sets neither variable for root, and Docker only HOME.
const account = `    # Only root can change its user: HAProxy would not start for anybody else.
    .if streq("${USER-}",root) || !defined(USER) && streq("${HOME-/root}",/root)
        user %s
        group %s
    .endif
`

// 24 days are about the longest time that HAProxy can count.
const resolvers = `
# These servers are asked for names as they are, without /etc/hosts or search domains. While they fail, the last address stays.
resolvers dns
    parse-resolv-conf
    hold timeout 24d
    hold refused 24d
    hold other 24d
`

const primary = `
# The one node for clients that need a single writer.
listen primary
    bind %s
    # HAProxy takes all servers to be up when it starts, and may see a new primary before it has marked the old one down.
    tcp-request connection reject unless { nbsrv(primary) eq 1 }
    # A retry would go to the same dead server a second later, and hold the client back from the new primary.
    retries 0
`

const writable = `
# Any node that is up and caught up.
listen writable
    bind %s
    balance leastconn
    option redispatch
`

// String returns the configuration.
func (c Config) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, head, c.Cluster, c.account(), c.resolvers())
	fmt.Fprintf(&b, primary, c.Primary)
	c.servers(&b, "primary", "/primary\n    http-check send-state",
		fmt.Sprintf("inter %dms fastinter 50ms downinter %dms fall 3", c.Interval.Milliseconds(), (c.Interval/3).Milliseconds()))
	path := "/writable"
	if c.Lag != "" {
		path += "?lag=" + c.Lag
	}
	fmt.Fprintf(&b, writable, c.Writable)
	c.servers(&b, "writable", path, c.writableChecks())
	return b.String()
}

// writableChecks lets a silent node outlast the verdict, and the time that it takes to see another node's 503. A check
// that gets no answer takes at least a second, and one that gets a 503 no time. So there are more checks, but closer.
func (c Config) writableChecks() string {
	every := max(c.Interval, time.Second)
	checks := max(3, (c.Verdict+time.Second-1)/time.Second+1)
	return fmt.Sprintf("inter %dms fastinter %dms fall %d", every.Milliseconds(), (2 * every / (checks - 1)).Milliseconds(), checks)
}

func (c Config) account() string {
	if c.User == "" {
		return ""
	}
	user, group, _ := strings.Cut(c.User, ":")
	return fmt.Sprintf(account, user, cmp.Or(group, user))
}

func (c Config) resolvers() string {
	if slices.ContainsFunc(c.Servers, func(s Server) bool { return c.resolving(s.Postgres)+c.resolving(s.Agent) != "" }) {
		return resolvers
	}
	return ""
}

// servers ends a listener with its check and its servers. HAProxy resolves the addr of a check only once, and does not
// start if that fails. So an agent with a name of its own is a server too, which the node's server tracks.
func (c Config) servers(b *strings.Builder, listener, request, intervals string) {
	check := "    option httpchk OPTIONS " + request + "\n    http-check expect status 200\n"
	defaults := "    default-server " + intervals + " rise 1"
	b.WriteString(check + "    # Without shutdown-sessions, clients would stay on a node that is no longer fit.\n" + defaults + " on-marked-down shutdown-sessions\n")
	var agents strings.Builder
	for _, s := range c.Servers {
		fmt.Fprintf(b, "    server %s %s%s ", s.Name, s.Postgres, c.resolving(s.Postgres))
		host, port, _ := net.SplitHostPort(s.Agent) // the cluster's file has been checked
		switch {
		case !isName(host):
			fmt.Fprintf(b, "check addr %s port %s%s\n", bracketed(host), port, c.tls(host))
		case host == hostOf(s.Postgres):
			fmt.Fprintf(b, "check port %s%s\n", port, c.tls(host))
		default:
			fmt.Fprintf(b, "track %s_agents/%s\n", listener, s.Name)
			fmt.Fprintf(&agents, "    server %s %s%s check%s\n", s.Name, s.Agent, c.resolving(s.Agent), c.tls(host))
		}
	}
	if agents.Len() > 0 {
		fmt.Fprintf(b, "\nbackend %s_agents\n%s%s\n%s", listener, check, defaults, &agents)
	}
}

// resolving has the words by which HAProxy follows the name in an address. Without a preference it would leave an
// IPv4 address for the IPv6 address of the same host, on which the server may not listen.
func (c Config) resolving(address string) string {
	if host := hostOf(address); isName(host) && c.InDNS != nil && c.InDNS(host) {
		return " resolvers dns resolve-prefer ipv4 resolve-opts allow-dup-ip"
	}
	return ""
}

// SeemsInDNS guesses whether name servers know a name as it is: it has a domain, and the text of /etc/hosts lacks it.
func SeemsInDNS(name, hosts string) bool {
	for line := range strings.Lines(hosts) {
		line, _, _ = strings.Cut(line, "#")
		if slices.ContainsFunc(strings.Fields(line), func(word string) bool { return strings.EqualFold(word, name) }) {
			return false
		}
	}
	return strings.Contains(name, ".")
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address) // it has been checked
	return host
}

func isName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil
}

// tls is how an agent's certificate is verified. HAProxy compares only names with it, no addresses.
func (c Config) tls(host string) string {
	if !c.TLS {
		return ""
	}
	words := " check-ssl verify required ca-file @system-ca"
	if c.CAFile != "" {
		words = " check-ssl verify required ca-file '" + strings.ReplaceAll(c.CAFile, "'", `'\''`) + "'"
	}
	if isName(host) {
		words += " check-sni " + host + " verifyhost " + host
	}
	return words
}

func bracketed(host string) string {
	if strings.Contains(host, ":") {
		return "[" + host + "]"
	}
	return host
}

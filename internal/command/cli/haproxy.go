package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/setup/haproxy"
	"healer/postgres/conninfo"
	"healer/postgres/session"
)

func (a App) haproxyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "haproxy",
		Short:   "Print an HAProxy configuration that follows the primary",
		Example: "  healer config haproxy --config healer.yaml > /etc/haproxy/haproxy.cfg",
		Long: strings.TrimSpace(`
Print an HAProxy configuration with two ports: one leads to the primary, the other to any
node that is up and has caught up. HAProxy asks the agents, over TLS if they use it, and
closes the sessions of a node that fails the check. The output contains no secrets.`),
		Args: NoArgs,
	}
	var h haproxy.Config
	file, f := ConfigFlag(cmd), cmd.Flags()
	f.StringVar(&h.Primary, "primary", ":5000", "listen for clients of the primary at `[HOST]:PORT`")
	f.StringVar(&h.Writable, "writable", ":5001", "listen for clients of any writable node at `[HOST]:PORT`")
	f.StringVar(&h.Lag, "lag", "", "leave out writable nodes that lag by more than this `SIZE`, such as 16MB")
	f.DurationVar(&h.Interval, "interval", haproxy.DefaultInterval, "how often the primary is checked; at least three round trips to the farthest agent")
	f.StringVar(&h.CAFile, "ca-file", "", "the `FILE` with the CA of the agents' certificates on HAProxy's host; default api.tls.ca_file")
	f.StringVar(&h.User, "user", "haproxy", "the `USER[:GROUP]` that HAProxy becomes if root starts it; empty for none")
	dns := f.String("dns", "auto", "which host names HAProxy keeps asking the name servers for: `auto|all|none`; auto: those with a domain that /etc/hosts lacks")
	servers := f.StringToString("server", nil, "send the clients of a node to another address than its dsn's: `NODE=HOST:PORT`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := checkHAProxyFlags(h, *servers); err != nil {
			return Usage(cmd, err)
		}
		h.InDNS = inDNS(*dns)
		if h.InDNS == nil {
			return Usage(cmd, fmt.Errorf("--dns %s: use auto, all or none", quote(*dns)))
		}
		c, err := LoadConfig(cmd, *file, a.CheckDSN)
		if err != nil {
			return err
		}
		h.Servers, err = serversOf(c, *servers)
		if err != nil {
			return err
		}
		h.Cluster, h.TLS, h.CAFile = c.Cluster, c.API.TLS.On(), cmp.Or(h.CAFile, c.API.TLS.CAFile)
		h.Verdict = verdictWithin(c.Detection, h.Interval)
		_, err = io.WriteString(cmd.OutOrStdout(), h.String())
		return err
	}
	return cmd
}

// verdictWithin returns how long agents may take to declare a silent node failed. The timeouts that the file does not
// set grow with the round trips, of which the interval has three.
func verdictWithin(d config.Detection, interval time.Duration) time.Duration {
	const tripsOfProbe, tripsOfSilence = 4, 12
	trip := interval / 3
	if !d.Fixed.ProbeTimeout {
		d.ProbeTimeout = max(d.ProbeTimeout, tripsOfProbe*trip)
	}
	if !d.Fixed.SilentAfter {
		d.SilentAfter = max(d.SilentAfter, tripsOfSilence*trip)
	}
	return d.ProbeInterval + d.ProbeTimeout + max(d.SilentAfter, d.FailoverGrace)
}

// inDNS returns what --dns means; nil if nothing.
func inDNS(choice string) func(name string) bool {
	switch choice {
	case "auto":
		hosts, _ := os.ReadFile("/etc/hosts") // a host may have none
		return func(name string) bool { return haproxy.SeemsInDNS(name, string(hosts)) }
	case "all", "none":
		return func(string) bool { return choice == "all" }
	}
	return nil
}

func checkHAProxyFlags(h haproxy.Config, servers map[string]string) error {
	address := regexp.MustCompile(`^(\*|[\w.-]*|\[[0-9a-fA-F:.]+\]):([0-9]{1,5})$`)
	addresses := map[string]string{"--primary": h.Primary, "--writable": h.Writable}
	for node, at := range servers {
		addresses["--server of "+quote(node)] = at
	}
	for _, flag := range slices.Sorted(maps.Keys(addresses)) {
		m, port := address.FindStringSubmatch(addresses[flag]), 0
		if m != nil && (strings.Trim(m[1], "*") != "" || !strings.HasPrefix(flag, "--server")) {
			port, _ = strconv.Atoi(m[2]) // they are digits
		}
		if port < 1 || port > 65535 {
			return fmt.Errorf("%s: %s is not HOST:PORT", flag, quote(addresses[flag]))
		}
	}
	switch {
	case h.Primary == h.Writable:
		return fmt.Errorf("--primary and --writable are both %s: give two different addresses", quote(h.Primary))
	case !regexp.MustCompile(`^([0-9]{1,15}|[0-9]{1,6}[kMGT]B)?$`).MatchString(h.Lag):
		return fmt.Errorf("--lag %s is not a size: write bytes, or a number with kB, MB, GB or TB", quote(h.Lag))
	case !regexp.MustCompile(`^(\w[\w.-]*(:\w[\w.-]*)?)?$`).MatchString(h.User):
		return fmt.Errorf("--user %s is not USER or USER:GROUP", quote(h.User))
	case h.Interval < 30*time.Millisecond || h.Interval > time.Minute:
		return fmt.Errorf("--interval %s is not between 30ms and 1m", h.Interval)
	}
	return nil
}

// serversOf returns the nodes with the addresses that are given for them, or else those of their DSNs.
func serversOf(c *config.Config, given map[string]string) (out []haproxy.Server, _ error) {
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if _, ok := c.Node(name); !ok {
			return nil, &hinted{code: exitUsage, err: fmt.Errorf("--server: node %s is not in the configuration file", quote(name)), hint: "its nodes are " + strings.Join(c.Names(), ", ")}
		}
	}
	for _, n := range c.Nodes {
		s := haproxy.Server{Name: n.Name, Postgres: given[n.Name], Agent: n.API}
		if s.Postgres == "" {
			var err error
			s.Postgres, err = addressIn(n.DSN)
			if err != nil {
				return nil, &hinted{
					code: exitError, err: fmt.Errorf("cannot determine the server address for HAProxy from the dsn of %s: %w", n.Name, err),
					hint: "give the address that leads to the node's writable server: --server " + n.Name + "=HOST:PORT",
				}
			}
		}
		out = append(out, s)
	}
	return out, nil
}

// addressIn returns the one host:port of a connection string.
func addressIn(dsn string) (string, error) {
	p, err := conninfo.Parse(dsn)
	if err == nil {
		p, err = session.Resolve(p)
	}
	if err != nil {
		return "", err
	}
	hosts, err := p.Hosts()
	switch {
	case err != nil:
		return "", err
	case len(hosts) > 1:
		return "", fmt.Errorf("the dsn lists %d hosts, but HAProxy needs exactly one address per node", len(hosts))
	}
	host := cmp.Or(hosts[0].Addr, hosts[0].Name)
	if strings.HasPrefix(host, "/") || strings.HasPrefix(host, "@") {
		return "", fmt.Errorf("host %s is a Unix socket, not a TCP address", quote(host))
	}
	return net.JoinHostPort(host, strconv.Itoa(int(hosts[0].Port))), nil
}

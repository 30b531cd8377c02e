package nodes

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/postgres"
	"healer/postgres/conninfo"
)

// grownFile is the cluster's file with a new node, before it is written.
type grownFile struct {
	cfg *config.Config
	// entry is the node's line; empty if the file has the node already.
	path, text, entry string
}

// withNode reads the cluster's file, and adds the node unless it is there.
func (c *common) withNode(cmd *cobra.Command, name, given string) (f grownFile, err error) {
	f.cfg, err = cli.LoadConfig(cmd, *c.file, c.check)
	if err != nil {
		return f, err
	}
	old, known := f.cfg.Node(name)
	if known && given == "" {
		return f, nil
	}
	if given == "" {
		return f, cli.Usage(cmd, fmt.Errorf("node %s is not in %s: name its server with --dsn, such as --dsn host=10.0.0.4", name, *c.file))
	}
	dsn, at, err := dsnLike(f.cfg.Nodes[0].DSN, given)
	if err != nil {
		return f, cli.Usage(cmd, fmt.Errorf("--dsn: %w", err))
	}
	if !known {
		f.path, f.entry = *c.file, entryOf(f.cfg, name, dsn, at.Host)
		err = f.insert(c.check)
	} else if was, _ := postgres.CheckDSN(old.DSN); was != at {
		err = cli.Hint(fmt.Errorf("according to %s, node %s is at %s, not at %s", *c.file, name, was, at), "choose another name, or correct the file")
	}
	return f, err
}

// dsnLike completes a connection string from another node's, except for the address and the secrets.
func dsnLike(other, given string) (dsn string, at postgres.Endpoint, err error) {
	own, err := conninfo.Parse(given)
	if err != nil {
		return "", at, err
	}
	if len(own.Without(conninfo.Secrets()...)) < len(own) {
		return "", at, errors.New("the connection string has a password, and Healer does not write passwords into the configuration file: use passfile=FILE, or add the node to the file yourself")
	}
	like, err := conninfo.Parse(other)
	if err != nil {
		return "", at, err
	}
	for _, p := range like.Without(append(conninfo.Secrets(), "service", "host", "hostaddr", "port", "target_session_attrs")...) {
		if own.Get(p.Key) == "" {
			own = own.With(p.Key, p.Value)
		}
	}
	dsn = own.ToPrimary().String()
	at, err = postgres.CheckDSN(dsn)
	return dsn, at, err
}

// entryOf puts the agent on the server's host, with the ports of the first node's agent or the next free ones.
func entryOf(c *config.Config, name, dsn, host string) string {
	if conninfo.Local(host) {
		host = "127.0.0.1"
	}
	var taken []string
	for _, m := range c.Members() {
		taken = append(taken, m.Gossip, m.API, m.NATS.Client, m.NATS.Cluster)
	}
	like := func(addr string) string {
		_, first, _ := net.SplitHostPort(addr) // the file was checked
		for port, _ := strconv.Atoi(first); ; port++ {
			if at := net.JoinHostPort(host, strconv.Itoa(port)); !slices.Contains(taken, at) {
				taken = append(taken, at)
				return at
			}
		}
	}
	n := c.Nodes[0]
	entry := fmt.Sprintf("- {name: %q, dsn: %q, gossip: %q, api: %q", name, dsn, like(n.Gossip), like(n.API))
	if c.EmbeddedNATS() {
		entry += fmt.Sprintf(", nats: {client: %q, cluster: %q}", like(n.NATS.Client), like(n.NATS.Cluster))
	}
	return entry + "}"
}

// insert puts the entry after that of the last node, and leaves the rest of the text as it is.
func (f *grownFile) insert(check config.DSNCheck) error {
	src, err := os.ReadFile(f.path)
	if err != nil {
		return err
	}
	lines := strings.Split(string(src), "\n")
	first, last, ok := config.NodeLines(src, f.cfg.Nodes[len(f.cfg.Nodes)-1].Name)
	if !ok || !strings.HasPrefix(strings.TrimLeft(lines[first-1], " "), "- ") {
		return cli.Hint(fmt.Errorf("cannot add an entry to the list of nodes in %s automatically: Healer can only extend a YAML list in which each node begins on its own line with \"- \"", f.path), "add this entry yourself: "+f.entry)
	}
	indent, _, _ := strings.Cut(lines[first-1], "-")
	f.text = strings.Join(slices.Insert(lines, last, indent+f.entry), "\n")
	f.cfg, err = config.Parse(f.path, []byte(f.text), check)
	return err
}

// save writes over the old text, which is shorter. So the file keeps its owner and mode, and is never empty.
func (f *grownFile) save() error {
	if f.entry == "" {
		return nil
	}
	file, err := os.OpenFile(f.path, os.O_WRONLY, 0)
	if err != nil {
		return cli.Hint(err, "add this entry to its nodes yourself: "+f.entry)
	}
	_, err = file.WriteString(f.text)
	return errors.Join(err, file.Sync(), file.Close())
}

package discover

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/file/atomicfile"
	"healer/postgres/conninfo"
)

// settings are the flags.
type settings struct {
	dsn, out, cluster, output string
	writers, commit, slotsMax string
	ignored, trusted          []string
	ports                     ports
	force, dry, secure        bool
}

// Command is `healer init`. Environ is as in cli.App.
func Command(check config.DSNCheck, environ []string) *cobra.Command {
	s := settings{}
	cmd := &cobra.Command{
		Use:   "init --dsn DSN [--secure]",
		Short: "Find the nodes of a mesh, and write the configuration file",
		Long: strings.TrimSpace(`
Write the configuration file for an existing mesh. The command reads one server and follows
its subscriptions to the other nodes, without changing anything on them. The role in DSN
must be able to connect to every server from this host. A server without subscriptions
gives a file with one node, to which you can add others with healer node add.

Passwords are not written into the file; it says where to put them. The command reports
subscriptions that do not belong to the mesh, and slots that none of the nodes reads.

The file begins with a list of what you have to check. An existing file is overwritten only
with --force.

Exits 0 when the file was written, 1 when not.`),
		Example: "  healer init --dsn 'host=10.0.0.1 dbname=app user=healer passfile=/etc/healer/pgpass' --secure\n" +
			"  PGPASSWORD=... healer init --dsn postgres://healer@10.0.0.1/app --dry-run",
		Args: cli.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&s.dsn, "dsn", "", "one node's connection string, `DSN`, as a URL or as keyword=value words")
	f.StringVar(&s.out, "out", "healer.yaml", "the `FILE` to write")
	f.StringVar(&s.cluster, "cluster", "", "the cluster's `NAME`; default: the database's")
	f.StringVar(&s.writers, "writers", string(config.WritersAll), "the nodes that clients write to, `all|primary`; primary is for applications that were written for one server")
	f.StringVar(&s.commit, "commit", string(config.CommitLocal), "when a commit is acknowledged, `local|quorum`; with quorum a node can die without losing one")
	f.StringArrayVar(&s.trusted, "trust", nil, "a `ROLE` for schema.trust: its functions may run with Healer's privileges; may be repeated")
	f.StringVar(&s.slotsMax, "slots-max-bytes", "", "slots.max_bytes: the WAL that a server retains for a lost node, a `SIZE` such as 10GiB")
	f.StringArrayVar(&s.ignored, "ignore", nil, "a `SUBSCRIPTION` that is not to be followed; may be repeated")
	f.IntVar(&s.ports.gossip, "gossip-port", 7941, "the first `PORT` of the agents' gossip; agents on one host count on")
	f.IntVar(&s.ports.api, "api-port", 8081, "the first `PORT` of the agents' HTTP server")
	f.IntVar(&s.ports.nats, "nats-port", 4222, "the first `PORT` of the embedded NATS for clients")
	f.IntVar(&s.ports.route, "nats-cluster-port", 6222, "the first `PORT` of the embedded NATS for its peers")
	f.BoolVar(&s.secure, "secure", false, "also make keys, tokens, certificates and a directory for each host, as healer secure does")
	f.BoolVar(&s.force, "force", false, "overwrite the file")
	f.BoolVar(&s.dry, "dry-run", false, "show the file and write nothing")
	cli.OutputFlag(cmd, &s.output)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		given, err := s.check(environ)
		if err != nil {
			return cli.Usage(cmd, err)
		}
		return s.run(cmd, given, check, environ)
	}
	return cmd
}

// check reads the flags.
func (s *settings) check(environ []string) (conninfo.Params, error) {
	if s.dsn == "" {
		return nil, errors.New("`healer init` needs --dsn DSN, the connection string of one node")
	}
	given, err := conninfo.Parse(s.dsn)
	if err != nil {
		return nil, fmt.Errorf("--dsn cannot be read: %w", err)
	}
	if s.cluster != "" && clusterName(s.cluster) != s.cluster {
		return nil, fmt.Errorf("--cluster %q: use at most 32 of [a-z0-9-], beginning with a letter or a digit, such as app", s.cluster)
	}
	if w := config.Writers(s.writers); w != config.WritersAll && w != config.WritersPrimary {
		return nil, fmt.Errorf("--writers %q: use all or primary", s.writers)
	}
	if c := config.Commit(s.commit); c != config.CommitLocal && c != config.CommitQuorum {
		return nil, fmt.Errorf("--commit %q: use local or quorum", s.commit)
	}
	if slices.Contains(s.trusted, "") {
		return nil, errors.New(`--trust "": name a role, such as the owner of your tables`)
	}
	if s.slotsMax != "" && !regexp.MustCompile(`^\d+([KMGT]iB)?$`).MatchString(s.slotsMax) {
		return nil, fmt.Errorf("--slots-max-bytes %q: use a size such as 10GiB", s.slotsMax)
	}
	for _, p := range []struct {
		flag string
		port int
	}{{"gossip-port", s.ports.gossip}, {"api-port", s.ports.api}, {"nats-port", s.ports.nats}, {"nats-cluster-port", s.ports.route}} {
		if p.port < 1 || p.port > 65000 {
			return nil, fmt.Errorf("--%s %d: use 1 to 65000", p.flag, p.port)
		}
	}
	return given.FromEnviron(environ), nil
}

// clusterName makes a valid name of a cluster from a text.
func clusterName(s string) string {
	s = regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(s), "-")
	s = strings.Trim(s, "-")
	if len(s) > 32 {
		s = strings.Trim(s[:32], "-")
	}
	return cmp.Or(s, "cluster")
}

// checkOut finds what keeps the file from being written, before any server is asked.
func (s *settings) checkOut() error {
	if s.dry {
		return nil
	}
	_, err := os.Stat(s.out)
	switch {
	case err == nil && !s.force:
		return cli.Hint(fmt.Errorf("%s already exists", s.out), "give --force to overwrite it, or another --out")
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return cli.Hint(fmt.Errorf("--out: %w", err), "name a file in a directory that you may write to")
	case s.secure: // the directory is created with that of the secrets
		return nil
	}
	dir := filepath.Dir(s.out)
	if _, err := os.Stat(dir); err != nil {
		missing := fmt.Errorf("--out %s: the directory %s does not exist", s.out, dir)
		return cli.Hint(missing, "create it, or give another --out")
	}
	return nil
}

func (s *settings) run(cmd *cobra.Command, given conninfo.Params, check config.DSNCheck, environ []string) error {
	if err := s.checkOut(); err != nil {
		return err
	}
	w := walk{given: given, ignored: s.ignored, reader: read}
	m, err := w.find(cmd.Context())
	if err != nil {
		return err
	}
	moved := s.ports.makeWay(m.nodes[0].Place, cmd.Flags().Changed)
	p := planOf(cmp.Or(s.cluster, clusterName(m.nodes[0].Database)), m, s.ports, environ)
	if moved {
		p.Notes = append(p.Notes, "the servers replicate another database too, so these agents have other ports (docs/operating/deployment.md#a-second-database)")
	}
	p.write(config.Writers(s.writers))
	p.chooseCommit(config.Commit(s.commit))
	p.trust(m, s.trusted)
	p.limitSlots(s.slotsMax)
	if s.secure {
		p.secure()
	}
	text := p.text()
	if _, err := config.Parse(s.out, []byte(text), check); err != nil {
		return fmt.Errorf("the discovered settings do not make a valid configuration file: %w", err)
	}
	if !s.dry {
		if err := s.save(&p, []byte(text), check); err != nil {
			return err
		}
	}
	return s.show(cmd.OutOrStdout(), p, text)
}

// save writes the file, after the secrets that it names.
func (s *settings) save(p *plan, text []byte, check config.DSNCheck) (err error) {
	if s.secure {
		p.Secrets, err = cli.PlanHosts(s.out, text, check, false)
		if err != nil {
			return err
		}
		if err := p.Secrets.Write(); err != nil {
			return err
		}
	}
	return atomicfile.Write(s.out, text)
}

func (s *settings) show(w io.Writer, p plan, text string) error {
	if s.output == "json" {
		return cli.WriteJSON(w, struct {
			File    string `json:"file"`
			Written bool   `json:"written"`
			plan
		}{s.out, !s.dry, p})
	}
	if s.dry {
		_, err := io.WriteString(w, text)
		return err
	}
	return p.table(w, s.out)
}

func (p plan) table(w io.Writer, file string) error {
	var b strings.Builder
	nodes := map[bool]string{false: "nodes", true: "node"}[len(p.Nodes) == 1]
	fmt.Fprintf(&b, "%s: cluster %s, %d %s, engine %s\n\n", file, p.Cluster, len(p.Nodes), nodes, p.Engine)
	var t cli.Table
	t.Row("NODE", "SERVER", "POSTGRES", "READS FROM", "API")
	for _, n := range p.Nodes {
		t.Row(n.Name, n.Server, release(n.Version), strings.Join(n.Reads, ", "), n.API)
	}
	b.WriteString(t.String())
	b.WriteString("\nlook at:\n")
	for _, n := range p.Notes {
		b.WriteString("  - " + n + "\n")
	}
	if len(p.Nodes) == 1 {
		_, err := fmt.Fprintf(w, "%s\nnext, for each further server:\n  healer node add NAME --dsn host=HOST --config %s --dry-run\n", &b, file)
		return err
	}
	if p.Secrets != nil {
		if _, err := fmt.Fprintf(w, "%s\nnext:\n  healer doctor --config %s\n", &b, file); err != nil {
			return err
		}
		return cli.ShowHosts(w, p.Secrets)
	}
	fmt.Fprintf(&b, "\nnext:\n  healer config check --config %[1]s\n  healer doctor --config %[1]s\n  healer agent --config %[1]s --node %[2]s --data-dir /var/lib/healer   # on each node\n",
		file, p.Nodes[0].Name)
	_, err := io.WriteString(w, b.String())
	return err
}

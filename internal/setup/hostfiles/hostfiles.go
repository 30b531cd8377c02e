// Package hostfiles makes a cluster's keys, tokens and certificates, and for each agent a directory
// with all that its host needs.
//
// It never replaces a key or a token, so it can be run again at any time: after an interruption, for
// a new node, or to renew certificates. It connects nowhere.
package hostfiles

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"healer/config"
	"healer/detector/gossip"
	"healer/internal/codes"
	"healer/postgres/conninfo"
)

const (
	// Setting is the line of a cluster's file that turns the secrets on.
	Setting = "secrets: secrets      # keys, tokens and certificates, beside this file (docs/operating/security.md)\n"
	// Installed is where the package expects the cluster's file.
	Installed = "/etc/healer/healer.yaml"
)

// Options say what to make.
type Options struct {
	// File is the cluster's file, Text its content with the key secrets, and Config what that says.
	File   string
	Text   []byte
	Config *config.Config
	// Target is the directory into which the hosts' files will be copied.
	Target string
	// Renew also replaces certificates that are still good.
	Renew bool
	Now   time.Time
}

// Plan is what has to be written.
type Plan struct {
	// CAKey is the file with the key that signs certificates. No host gets it.
	CAKey string `json:"ca_key"`
	// NewCA is true if there was no CA yet.
	NewCA bool   `json:"new_ca"`
	Hosts []Host `json:"hosts"`
	// Elsewhere are secrets of hooks that lie outside of the hosts' directories.
	Elsewhere []string `json:"elsewhere,omitempty"`

	// Cluster names the directory and the unit of a host's second database.
	Cluster string `json:"-"`

	writes []file
}

// Host is the directory of one agent.
type Host struct {
	Name string `json:"name"`
	Dir  string `json:"directory"`
	// NotAfter is when its certificate expires.
	NotAfter time.Time `json:"not_after"`
	// Changed are its files that are new or different; New is true if that is all of them.
	Changed []string `json:"changed"`
	New     bool     `json:"new"`
}

// maker collects a Plan.
type maker struct {
	Options
	Plan
	ca authority
	// hosts is the directory of the hosts' directories, and secrets the path of the secrets in each.
	hosts, secrets string
	// shared are the files that all hosts get, with relative paths.
	shared []file
}

// Make reads what is there already and plans the rest. It writes nothing.
func Make(o Options) (*Plan, error) {
	m := &maker{Options: o, hosts: filepath.Join(filepath.Dir(o.File), "hosts")}
	m.Cluster, m.CAKey = o.Config.Cluster, filepath.Join(m.hosts, "ca.key")
	m.shared = []file{{filepath.Base(Installed), o.Text}}
	for _, step := range []func() error{m.locate, m.authority, m.tokens, m.passwords, m.hookSecrets} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	for _, member := range o.Config.Members() {
		if err := m.host(member); err != nil {
			return nil, fmt.Errorf("cannot generate the configuration, certificate and keys for the agent of %s: %w", member.Name, err)
		}
	}
	return &m.Plan, nil
}

// locate finds the secrets as seen from the cluster's file.
func (m *maker) locate() error {
	base, err := filepath.Abs(filepath.Dir(m.File))
	if err != nil {
		return err
	}
	m.secrets, err = filepath.Rel(base, m.Config.Secrets)
	if err != nil || !filepath.IsLocal(m.secrets) {
		return fault(fmt.Errorf("the secrets directory %s is outside the directory of configuration file %s, so the two cannot be copied to the hosts together", m.Config.Secrets, m.File),
			"move it to "+filepath.Join(base, "secrets")+", and set `secrets: secrets` in the configuration file")
	}
	return nil
}

// share gives all hosts a file of the operator's secrets, which fresh makes if it is missing.
func (m *maker) share(name string, fresh func() ([]byte, error)) ([]byte, error) {
	path := filepath.Join(m.Config.Secrets, name)
	content, err := readOr(path, fresh)
	if err != nil {
		return nil, err
	}
	m.put(file{path, content})
	m.shared = append(m.shared, file{filepath.Join(m.secrets, name), content})
	return content, nil
}

// tokens shares the gossip key and the tokens, except those that the cluster's file takes from elsewhere.
func (m *maker) tokens() error {
	c := m.Config
	for _, t := range []struct {
		name, used string
		fresh      func() string
	}{
		{config.GossipKeysName, c.Gossip.Keys, gossip.NewKey},
		{config.APITokenName, c.API.TokenFile, rand.Text},
		{config.APIReaderTokenName, c.API.ReaderTokenFile, rand.Text},
		{config.NATSTokenName, c.NATS.TokenFile, rand.Text},
		{config.NATSReaderTokenName, c.NATS.ReaderTokenFile, rand.Text},
	} {
		if t.used != filepath.Join(c.Secrets, t.name) {
			continue
		}
		if _, err := m.share(t.name, func() ([]byte, error) { return []byte(t.fresh() + "\n"), nil }); err != nil {
			return err
		}
	}
	return nil
}

// passwords shares the password files that the DSNs expect in Target, if this user has them. Others, such
// as ~/.pgpass, may have passwords that are not meant for agents.
func (m *maker) passwords() error {
	seen := map[string]bool{}
	for _, n := range m.Config.Nodes {
		p, err := conninfo.Parse(n.DSN)
		if err != nil {
			return fmt.Errorf("cannot use the dsn of node %s: %w", n.Name, err)
		}
		path := p.Get("passfile")
		if seen[path] || filepath.Dir(path) != m.Target {
			continue
		}
		seen[path] = true
		if content, err := os.ReadFile(path); err == nil {
			m.shared = append(m.shared, file{filepath.Base(path), content})
		}
	}
	return nil
}

// host plans the directory of one agent.
func (m *maker) host(member config.Witness) error {
	h := Host{Name: member.Name, Dir: filepath.Join(m.hosts, member.Name), Changed: []string{}}
	files, err := m.identity(&h, member)
	if err != nil {
		return err
	}
	// Operators may have added flags to it.
	env, err := readOr(filepath.Join(h.Dir, "agent.env"), func() ([]byte, error) { return m.environment(member.Name), nil })
	if err != nil {
		return err
	}
	files = append(append(files, m.shared...), file{"agent.env", env})
	for _, f := range files {
		if m.put(file{filepath.Join(h.Dir, f.path), f.content}) {
			h.Changed = append(h.Changed, f.path)
		}
	}
	h.New = len(h.Changed) == len(files)
	m.Hosts = append(m.Hosts, h)
	return nil
}

// environment tells the service which agent it is.
func (m *maker) environment(name string) []byte {
	args := ""
	if _, witness := m.Config.Witness(name); witness {
		args = "--witness"
	}
	return fmt.Appendf(nil, "HEALER_NODE=%s\n# Further flags of `healer agent`, such as --log-format json.\nHEALER_ARGS=%s\n", name, args)
}

func fault(err error, hint string) error {
	return codes.New("secrets").Remedy(hint).Wrap(err)
}

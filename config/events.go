package config

import (
	"slices"
	"strings"
	"time"
)

// NodeNATS is where others reach a node's embedded NATS server.
type NodeNATS struct {
	// Client is the host:port for clients, Cluster the one for its peers.
	Client  string
	Cluster string
}

// NATS says where events go.
type NATS struct {
	// URL is an external NATS, or several of its servers with commas between them;
	// empty means the one embedded in the agents.
	URL string
	// CredsFile, NKeyFile, TokenFile, or User with PasswordFile is how agents and
	// commands log in. The embedded one supports TokenFile alone.
	CredsFile, NKeyFile, TokenFile string
	User, PasswordFile             string
	// ReaderTokenFile has a second token for the embedded one, which only allows
	// reading the events.
	ReaderTokenFile string
	TLS             NATSTLS
}

// NATSTLS has the certificates of NATS and its clients.
type NATSTLS struct {
	// CAFile is the CA of the servers; CertFile and KeyFile are the client's. The
	// embedded servers use the same files, also to authenticate each other.
	CAFile, CertFile, KeyFile string
}

// EmbeddedNATS reports whether the agents run NATS themselves.
func (c *Config) EmbeddedNATS() bool { return c.NATS.URL == "" }

// NATSURLs returns the URLs at which clients reach NATS: those of the external one,
// or of the embedded servers of all members but the named ones.
func (c *Config) NATSURLs(but ...string) []string {
	if !c.EmbeddedNATS() {
		return strings.Split(c.NATS.URL, ",")
	}
	var urls []string
	scheme := "nats://"
	if c.NATS.TLS.CertFile != "" {
		scheme = "tls://"
	}
	add := func(name string, n NodeNATS) {
		if n.Client != "" && !slices.Contains(but, name) {
			urls = append(urls, scheme+n.Client)
		}
	}
	for _, n := range c.Nodes {
		add(n.Name, n.NATS)
	}
	for _, w := range c.Witnesses {
		add(w.Name, w.NATS)
	}
	return urls
}

// Hook is a program that is run, or a request that is sent, at certain events.
type Hook struct {
	// On is a pattern of kinds of events, as in events.Filter.
	On string
	// Exec is a program, by its absolute path, and its arguments; there is no shell.
	Exec []string
	// Webhook is a URL that is posted to, signed with the secrets in SecretFile.
	Webhook    string
	SecretFile string
	// Service, if it is set, is told when the cluster has been in the state From or a worse one for After.
	// Webhook is then its address and SecretFile its credential, as far as it needs them.
	Service Service
	From    string
	After   time.Duration
	// Timeout bounds one run; default 10s.
	Timeout time.Duration
}

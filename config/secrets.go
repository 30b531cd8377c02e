package config

import (
	"cmp"
	"path/filepath"
)

// The files in the directory Config.Secrets. Only the agent's certificate and key differ between hosts.
const (
	GossipKeysName      = "gossip.keys"
	APITokenName        = "api.token"
	APIReaderTokenName  = "api.reader"
	NATSTokenName       = "nats.token"
	NATSReaderTokenName = "nats.reader"
	CAName              = "ca.pem"
	CertName            = "agent.pem"
	KeyName             = "agent.key"
)

// directory reads the path of a directory. A relative one begins at the file, so that the two can
// be copied to any place together.
func directory(dst *string) func(value) {
	return func(v value) {
		s, ok := v.word()
		if !ok || s == "" {
			return
		}
		if !filepath.IsAbs(s) {
			s = filepath.Join(filepath.Dir(v.r.file), s)
		}
		abs, err := filepath.Abs(s)
		if err != nil {
			v.bad("cannot be resolved: "+err.Error(), "write the full path, such as /etc/healer/secrets")
		}
		*dst = abs
	}
}

// useSecrets protects every endpoint with the files in c.Secrets, except where the file names others.
func (c *Config) useSecrets() {
	if c.Secrets == "" {
		return
	}
	in := func(name string) string { return filepath.Join(c.Secrets, name) }
	c.Gossip.Keys = cmp.Or(c.Gossip.Keys, in(GossipKeysName))
	c.API.TokenFile = cmp.Or(c.API.TokenFile, in(APITokenName))
	c.API.ReaderTokenFile = cmp.Or(c.API.ReaderTokenFile, in(APIReaderTokenName))
	c.API.TLS = cmp.Or(c.API.TLS, APITLS{CAFile: in(CAName), CertFile: in(CertName), KeyFile: in(KeyName)})
	if !c.EmbeddedNATS() {
		return
	}
	c.NATS.TokenFile = cmp.Or(c.NATS.TokenFile, in(NATSTokenName))
	c.NATS.ReaderTokenFile = cmp.Or(c.NATS.ReaderTokenFile, in(NATSReaderTokenName))
	c.NATS.TLS = cmp.Or(c.NATS.TLS, NATSTLS{CAFile: in(CAName), CertFile: in(CertName), KeyFile: in(KeyName)})
}

// Package broker has the connection settings for a cluster's NATS, for agents and commands.
package broker

import (
	"healer/config"
	"healer/events/natsbus"
)

// Dial returns the settings of a client with that name. It leaves out the embedded NATS servers of
// the members in but.
func Dial(c *config.Config, name string, but ...string) natsbus.DialOptions {
	n := c.NATS
	if c.EmbeddedNATS() && n.TokenFile != "" { // the token is enough, and an operator's host has no agent's key
		n.TLS.CertFile, n.TLS.KeyFile = "", ""
	}
	return natsbus.DialOptions{
		Cluster: c.Cluster, Name: name, URLs: c.NATSURLs(but...),
		Access: natsbus.Access{
			CredsFile: n.CredsFile, NKeyFile: n.NKeyFile, TokenFile: n.TokenFile, User: n.User, PasswordFile: n.PasswordFile,
			CAFile: n.TLS.CAFile, CertFile: n.TLS.CertFile, KeyFile: n.TLS.KeyFile,
		},
	}
}

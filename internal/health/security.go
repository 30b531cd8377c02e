package health

import (
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/setup/hostfiles"
	"healer/internal/setup/listen"
)

// openEndpoints reports the agents' endpoints that other hosts can reach and that the configuration leaves unprotected.
func openEndpoints(f Facts) []Finding {
	c := &f.Config
	gossip := exposed(c, func(m config.Witness) []string { return []string{m.Gossip} })
	api := exposed(c, func(m config.Witness) []string { return []string{m.API} })
	nats := exposed(c, func(m config.Witness) []string { return []string{m.NATS.Client, m.NATS.Cluster} })
	plainNATS := c.EmbeddedNATS() && c.NATS.TLS.CertFile == ""
	var out []Finding
	for _, e := range []struct {
		at        string
		open      bool
		risk, key string
	}{
		{gossip, c.Gossip.Keys == "", "anybody who can reach the gossip port (%s) can send commands to the agents", "gossip.keys"},
		{api, c.API.ReaderTokenFile == "", "anybody who can reach the API (%s) can read reports, which contain key values of rows", "api.reader_token_file"},
		{api, !c.API.TLS.On() && c.API.TokenFile+c.API.ReaderTokenFile != "", "tokens are sent to the API (%s) unencrypted", "api.tls"},
		{nats, plainNATS && c.NATS.TokenFile == "", "anybody who can reach NATS (%s) can read and forge events", "nats.token_file"},
		{nats, plainNATS && c.NATS.TokenFile != "", "tokens are sent to NATS (%s) unencrypted", "nats.tls"},
	} {
		if e.open && e.at != "" {
			out = append(out, codes.New("endpoint_open").
				Remedyf("run `healer secure`, or set %s: docs/operating/security.md", e.key).
				Reportf(Warning, e.risk, e.at))
		}
	}
	return out
}

// exposed lists the agents' addresses that are not restricted to loopback.
func exposed(c *config.Config, addresses func(config.Witness) []string) string {
	var out []string
	for _, m := range c.Members() {
		for _, addr := range addresses(m) {
			host, port, err := net.SplitHostPort(addr)
			switch {
			case err != nil: // the member has no such endpoint
			case !listen.Local(host):
				out = append(out, addr)
			case m.Listen != "" && !listen.Local(m.Listen):
				out = append(out, net.JoinHostPort(m.Listen, port))
			}
		}
	}
	return strings.Join(out, ", ")
}

// certificates reports certificates that are due for renewal: those that agents report, and those that this command rejected when
// it connected to an agent.
func certificates(f Facts) []Finding {
	var out []Finding
	for _, m := range f.Config.Members() {
		var ends []time.Time
		for _, c := range f.Agents[m.Name].Certificates {
			ends = append(ends, c.NotAfter)
		}
		if bad, ok := errors.AsType[x509.CertificateInvalidError](f.Refused[m.Name]); ok {
			ends = append(ends, bad.Cert.NotAfter)
		}
		ends = slices.DeleteFunc(ends, func(t time.Time) bool { return t.IsZero() || t.Sub(f.Now) > hostfiles.RenewWithin })
		if len(ends) == 0 {
			continue
		}
		end, verb := slices.MinFunc(ends, time.Time.Compare), "expires"
		if end.Before(f.Now) {
			verb = "expired"
		}
		out = append(out, f.ofAgent(m.Name, codes.New("certificate_expires").
			Reportf(Warning, "the agent's certificate %s on %s", verb, end.UTC().Format(time.DateOnly))))
	}
	return out
}

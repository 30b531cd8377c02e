package agent

import (
	"context"
	"crypto/tls"
	"crypto/x509"

	"github.com/prometheus/client_golang/prometheus"

	"healer/api"
	"healer/internal/agent/status"
	"healer/internal/codes"
	"healer/internal/file/secretfile"
	"healer/internal/file/tlsfile"
)

// openAPI creates the HTTP server that shows the agent's state and receives operators' commands.
func (a *agent) openAPI(context.Context) (err error) {
	token, err := tokenIn("api.token_file", a.Config.API.TokenFile)
	if err != nil {
		return err
	}
	reader, err := tokenIn("api.reader_token_file", a.Config.API.ReaderTokenFile)
	if err != nil {
		return err
	}
	over, err := a.apiTLS()
	if err != nil {
		return err
	}
	s := apiSource{&a.working, a.role}
	a.api, err = api.New(api.Options{
		Addr: a.listenAddrs.api.Bind.String(), Source: s, Recoveries: s, Plans: s, Repairs: s,
		Events: eventSource{a.bus}, Steering: s, Token: token, ReaderToken: reader, TLS: over,
		Log:        a.Log.With("component", "api"),
		Collectors: []prometheus.Collector{a.reporter.Tally},
	})
	return err
}

// serve starts the API. On shutdown the API is closed after the jobs, so it answers for as long as they run.
func (a *agent) serve(ctx context.Context) error {
	a.onClose("API", a.api.Stop)
	a.onClose("work", a.closeWork)
	return a.api.Start(ctx)
}

// tokenIn returns a function that reads a token from file. key is the configuration key, for error messages. The file
// is read on every call, so it can be replaced while the agent runs.
func tokenIn(key, file string) (api.TokenSource, error) {
	read := func() (string, error) {
		if file == "" {
			return "", nil
		}
		return secretfile.ReadWord(file)
	}
	if _, err := read(); err != nil {
		return nil, codes.New("api_token").
			Remedyf("write a token into the file that `%s` names, and make it readable only by the agent's user; "+
				"`healer secure` creates one", key).
			Errorf("cannot read the API token: %w", err)
	}
	return read, nil
}

// apiTLS returns the API's TLS settings, or nil if it is served without TLS.
func (a *agent) apiTLS() (*api.TLS, error) {
	t := a.Config.API.TLS
	if !t.On() {
		return nil, nil //nolint:nilnil // as api.Options expects it
	}
	own, err := a.certificate("api", tlsfile.Files{Cert: t.CertFile, Key: t.KeyFile, CA: t.ClientCAFile})
	if err != nil {
		return nil, err
	}
	if t.ClientCAFile == "" {
		return &api.TLS{Config: own.Server(tls.NoClientCert)}, nil
	}
	return &api.TLS{
		// A client with an unknown certificate is treated like one without.
		Config:  own.Server(tls.RequestClientCert),
		Vouched: func(shown []*x509.Certificate) bool { return tlsfile.Vouched(shown, own.Authorities()) },
	}, nil
}

// certificate opens the TLS files of an endpoint, and adds them to the certificates that the status shows.
func (a *agent) certificate(endpoint string, f tlsfile.Files) (*tlsfile.Source, error) {
	src, err := tlsfile.Open(f)
	if err != nil {
		return nil, codes.New(endpoint+"_tls").
			Remedyf("check the files under `%s.tls`: they must be in PEM format, "+
				"and the key must be readable only by the agent's user", endpoint).
			Errorf("cannot load the TLS files for %s: %w", endpoint, err)
	}
	a.certificates = append(a.certificates, status.Certificate{Endpoint: endpoint, Files: src})
	return src, nil
}

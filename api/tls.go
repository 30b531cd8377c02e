package api

import (
	"crypto/tls"
	"net/http"
)

// NewClient returns a client for the functions of this package. It uses TLS if t is not
// nil, else plain HTTP, and a new connection for each request.
func NewClient(t *tls.Config) *http.Client {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: t}
	if t == nil {
		return &http.Client{Transport: transport}
	}
	return &http.Client{Transport: overTLS{transport}}
}

// overTLS sends every request as https: the URLs of this package are http.
type overTLS struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (o overTLS) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme = "https"
	return o.next.RoundTrip(r)
}

func assessCertificates(s Status) (out []Reason) {
	for _, c := range s.Certificates {
		if c.Problem != "" {
			out = append(out, degraded("certificate/"+s.Agent, "%s: the certificate files could not be loaded, so the previous certificate stays in use: %s", c.Door, c.Problem))
		}
	}
	return out
}

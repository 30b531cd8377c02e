package tlsfile

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"healer/internal/file/secretfile"
	"healer/internal/file/textfile"
)

// Files are the files of one side of a TLS connection, all in PEM.
type Files struct {
	// Cert is this side's certificate, followed by the intermediate ones. Key is its key, which
	// only the owner may access. Both or none.
	Cert, Key string
	// CA has the certificates of the authorities that the other side must have; empty for the
	// system's.
	CA string
}

// Source has the content of the files. It may be used by several goroutines.
type Source struct {
	files Files

	mu   sync.Mutex
	seen [3]stamp
	now  content
	bad  error
}

// content is a complete, valid reading of the files.
type content struct {
	pair *tls.Certificate
	pool *x509.CertPool
}

// stamp identifies one state of a file. Its time alone does not, because file systems round it.
type stamp struct {
	file    uint64
	size    int64
	changed time.Time
	mode    os.FileMode
	missing bool
}

// Open reads the files. An error names the file and the problem, and never shows its content.
func Open(f Files) (*Source, error) {
	s := &Source{files: f}
	s.look()
	if s.bad != nil {
		return nil, s.bad
	}
	return s, nil
}

// look reads the files again if one of them has changed. The caller holds the lock, or is the only
// user.
func (s *Source) look() {
	seen := [3]stamp{stampOf(s.files.Cert), stampOf(s.files.Key), stampOf(s.files.CA)}
	if seen == s.seen {
		return
	}
	s.seen = seen
	next, err := read(s.files)
	s.bad = err
	if err == nil {
		s.now = next
	}
}

func stampOf(path string) stamp {
	if path == "" {
		return stamp{}
	}
	info, err := os.Stat(path)
	if err != nil {
		return stamp{missing: true}
	}
	out := stamp{size: info.Size(), changed: info.ModTime(), mode: info.Mode()}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		out.file = stat.Ino
	}
	return out
}

func read(f Files) (content, error) {
	var c content
	if (f.Cert == "") != (f.Key == "") {
		return c, fmt.Errorf("a TLS certificate and its private key must be given together, but the certificate file is %q and the key file is %q", f.Cert, f.Key)
	}
	if f.Cert != "" {
		chain, err := textfile.Read(f.Cert)
		if err != nil {
			return c, err
		}
		key, err := secretfile.Read(f.Key)
		if err != nil {
			return c, err
		}
		pair, err := tls.X509KeyPair(chain, key)
		if err != nil {
			return c, fmt.Errorf("cannot load certificate %s with the key %s: %w", f.Cert, f.Key, err)
		}
		c.pair = &pair
	}
	if f.CA != "" {
		authority, err := textfile.Read(f.CA)
		if err != nil {
			return c, err
		}
		c.pool = x509.NewCertPool()
		if !c.pool.AppendCertsFromPEM(authority) {
			return c, fmt.Errorf("CA file %s has no certificate in PEM format", f.CA)
		}
	}
	return c, nil
}

func (s *Source) current() content {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.look()
	return s.now
}

// Authorities are the accepted authorities in the present file; nil for the system's.
func (s *Source) Authorities() *x509.CertPool { return s.current().pool }

// Certificate is this side's certificate in the present file; empty if it has none.
func (s *Source) Certificate() tls.Certificate {
	if pair := s.current().pair; pair != nil {
		return *pair
	}
	return tls.Certificate{}
}

// Status is the state of the files.
type Status struct {
	// NotAfter is when the certificate in use expires; zero without one.
	NotAfter time.Time
	// Problem is why the present files are not in use; nil if they are.
	Problem error
}

// Status checks the files.
func (s *Source) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.look()
	out := Status{Problem: s.bad}
	if s.now.pair != nil && s.now.pair.Leaf != nil {
		out.NotAfter = s.now.pair.Leaf.NotAfter
	}
	return out
}

// Server is the configuration of a server with that certificate. kind says which client
// certificates it wants; they must be from the authority in the files.
func (s *Source) Server(kind tls.ClientAuthType) *tls.Config {
	fresh := func() *tls.Config {
		c := s.current()
		out := &tls.Config{
			MinVersion: tls.VersionTLS12, ClientAuth: kind,
			// A resumed session would be accepted by authorities that may have been replaced since.
			SessionTicketsDisabled: true,
		}
		if c.pair != nil {
			out.Certificates = []tls.Certificate{*c.pair}
		}
		if kind != tls.NoClientCert {
			out.ClientCAs = c.pool
		}
		return out
	}
	out := fresh()
	out.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return fresh(), nil }
	return out
}

// Client is the configuration of a client that presents that certificate, if there is one. The
// server's certificate must be from the authority that the files have now: after a change of that
// file, make another Client.
func (s *Source) Client() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, RootCAs: s.Authorities(), GetClientCertificate: s.clientCertificate,
	}
}

// Peer is the configuration of servers that connect to each other. As a server it requires a
// certificate, as a client it presents its own.
func (s *Source) Peer() *tls.Config {
	c := s.Server(tls.RequireAndVerifyClientCert)
	c.RootCAs, c.GetClientCertificate = s.Authorities(), s.clientCertificate
	return c
}

func (s *Source) clientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	pair := s.Certificate() // an empty one is not sent
	return &pair, nil
}

// Vouched reports whether a client's certificates, its own first, are from one of these authorities
// and meant for clients.
func Vouched(shown []*x509.Certificate, by *x509.CertPool) bool {
	if len(shown) == 0 || by == nil {
		return false
	}
	o := x509.VerifyOptions{Roots: by, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, between := range shown[1:] {
		o.Intermediates.AddCert(between)
	}
	_, err := shown[0].Verify(o)
	return err == nil
}

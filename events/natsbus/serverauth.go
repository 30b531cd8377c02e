package natsbus

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/nats-io/nats-server/v2/server"

	"healer/internal/file/secretfile"
	"healer/internal/file/tlsfile"
)

// Authentication configures that of an embedded server. The zero value accepts every
// connection: then anybody who reaches the addresses can read and forge events. Forged events
// can mislead readers, run hooks and cause comparisons, but cannot start, stop or change a plan.
type Authentication struct {
	// TokenFile has the token by which agents and their servers authenticate each other.
	TokenFile string
	// ReaderTokenFile has a second token, which only allows reading the events. It needs a
	// TokenFile.
	ReaderTokenFile string
	// Shared are the names of the Sharings, whose events a reader must not consume.
	Shared []string
	// TLS encrypts the connections. Servers then always authenticate each other by
	// certificate, and clients do when there is no token.
	TLS *tlsfile.Source
}

// Doors is Authentication.
//
// Deprecated: use Authentication.
type Doors = Authentication

// The reasons of refusals.
const (
	refusedLogin      = "login"
	refusedPermission = "permission"
	refusedTLS        = "tls"
	refusedSize       = "too_large"
)

// handshakeTimeout is how many seconds a TLS handshake may take; a login may take twice
// that. The 2 s of NATS are too short on a busy host.
const handshakeTimeout = 10.0

// authenticator decides which connections are accepted, and counts refusals.
type authenticator struct {
	Authentication
	reader *server.Permissions
	// own is the token of the agent's own connection, which uses no socket.
	own string
	// system is that by which it administers the running server.
	system string
	server atomic.Pointer[server.Server]
	// readers returns the running server's account for readers. That is made when the first one logs in, because a server
	// that starts with a second account does not enable JetStream for the first.
	readers atomic.Pointer[func() (*server.Account, error)]
	// crossing puts incoming routes in order.
	crossing crossing

	mu      sync.Mutex
	refused map[string]uint64
}

func newAuthenticator(a Authentication, cluster string) *authenticator {
	return &authenticator{Authentication: a, reader: readerPermissions(cluster, a.Shared), own: rand.Text(), system: rand.Text(), refused: map[string]uint64{}}
}

// configure adds the authentication to a server's options. It returns the password by
// which the server logs in to the others; empty when there is none.
func (a *authenticator) configure(o *server.Options) (password string, err error) {
	o.CustomRouterAuthentication = routeAuth{a}
	if a.TLS != nil {
		o.TLS, o.TLSConfig, o.TLSTimeout = true, a.TLS.Server(tls.RequestClientCert), handshakeTimeout
		o.Cluster.TLSConfig, o.Cluster.TLSTimeout = a.TLS.Peer(), handshakeTimeout
	}
	o.CustomClientAuthentication, o.AuthTimeout = clientAuth{a}, 2*handshakeTimeout
	if a.TokenFile == "" {
		return "", nil
	}
	if a.ReaderTokenFile != "" {
		if _, err := secretfile.ReadWord(a.ReaderTokenFile); err != nil {
			return "", err
		}
	}
	return secretfile.ReadWord(a.TokenFile)
}

func (a *authenticator) countRefusal(reason string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.refused[reason]++
}

func (a *authenticator) counts() map[string]uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.refused)
}

// clientAuth authenticates clients.
type clientAuth struct{ *authenticator }

// Check implements server.Authentication.
func (a clientAuth) Check(c server.ClientAuthentication) bool {
	token := c.GetOpts().Token
	switch {
	case same(token, a.system):
		c.RegisterUser(&server.User{Username: "system", Account: a.server.Load().SystemAccount()})
		return true
	case a.TokenFile == "" && a.TLS == nil:
		return true
	case same(token, a.own), a.TokenFile != "" && matches(a.TokenFile, token), a.TokenFile == "" && a.certified(c.GetTLSConnectionState()):
		c.RegisterUser(&server.User{Username: "agent"})
		return true
	case a.TokenFile != "" && a.ReaderTokenFile != "" && matches(a.ReaderTokenFile, token):
		if account, err := (*a.readers.Load())(); err == nil {
			c.RegisterUser(&server.User{Username: "reader", Permissions: a.reader, Account: account})
			return true
		}
	}
	a.countRefusal(refusedLogin)
	return false
}

// certified reports whether a client has a valid certificate, which it needs where
// there is no token.
func (a clientAuth) certified(is *tls.ConnectionState) bool {
	return is != nil && a.TLS != nil && tlsfile.Vouched(is.PeerCertificates, a.TLS.Authorities())
}

// routeAuth authenticates other servers. TLS has verified their certificates already.
type routeAuth struct{ *authenticator }

// Check implements server.Authentication.
func (a routeAuth) Check(c server.ClientAuthentication) bool {
	if a.TokenFile == "" || matches(a.TokenFile, c.GetOpts().Password) {
		a.crossing.admit(c.GetOpts().Name)
		return true
	}
	a.countRefusal(refusedLogin)
	return false
}

// matches reports whether a token is the one in a file. The file is read each time, so
// that the token may be replaced.
func matches(file, token string) bool {
	want, err := secretfile.ReadWord(file)
	return err == nil && same(token, want)
}

// same compares in constant time.
func same(got, want string) bool {
	a, b := sha256.Sum256([]byte(got)), sha256.Sum256([]byte(want))
	return want != "" && subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

// countError counts the refusals of the server itself, which it only logs.
func (a *authenticator) countError(format string, v []any) {
	line := fmt.Sprintf(format, v...)
	for _, known := range []struct{ text, reason string }{
		{"Publish Violation", refusedPermission},
		{"Subscription Violation", refusedPermission},
		{"handshake error", refusedTLS},
		{"maximum payload exceeded", refusedSize},
	} {
		if strings.Contains(line, known.text) {
			a.countRefusal(known.reason)
			return
		}
	}
}

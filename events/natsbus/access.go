package natsbus

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"healer/internal/codes"
	"healer/internal/file/secretfile"
	"healer/internal/file/tlsfile"
)

// Access has a client's credentials, and the CA by which it verifies the servers. One of
// the ways to log in is used; the zero Access has none. The files are read for each
// connection, so that they may be replaced.
type Access struct {
	// CredsFile has a user's JWT and seed, as nsc writes them.
	CredsFile string
	// NKeyFile has a user's seed.
	NKeyFile string
	// TokenFile has a token.
	TokenFile string
	// User logs in with the password in PasswordFile.
	User, PasswordFile string
	// CAFile has the CA certificates for the servers; empty means the system's. CertFile
	// and KeyFile are the client's certificate. Any of them makes TLS mandatory, as does
	// a URL that begins with tls.
	CAFile, CertFile, KeyFile string
}

// options are those of a connection. The error is a Fault.
func (a Access) options() ([]nats.Option, error) {
	var opts []nats.Option
	var err error
	switch {
	case a.CredsFile != "":
		_, err = nkeyOf(a.CredsFile)
		opts = append(opts, a.jwt())
	case a.NKeyFile != "":
		var opt nats.Option
		opt, err = a.nkey()
		opts = append(opts, opt)
	case a.TokenFile != "":
		_, err = secretfile.ReadWord(a.TokenFile)
		opts = append(opts, nats.TokenHandler(func() string { return secretOf(a.TokenFile) }))
	case a.User != "":
		_, err = secretfile.ReadWord(a.PasswordFile)
		opts = append(opts, nats.UserInfoHandler(func() (string, string) { return a.User, secretOf(a.PasswordFile) }))
	}
	if err != nil {
		return nil, accessFault(err, "put the credentials that the NATS server expects into the file, and make it readable only by this user")
	}
	if a.CAFile == "" && a.CertFile == "" {
		return opts, nil
	}
	src, err := tlsfile.Open(tlsfile.Files{Cert: a.CertFile, Key: a.KeyFile, CA: a.CAFile})
	if err != nil {
		return nil, accessFault(err, "set nats.tls to the CA certificates of the NATS servers, and to a certificate and key that only this user can read")
	}
	var certificate nats.TLSCertHandler
	if a.CertFile != "" {
		certificate = func() (tls.Certificate, error) { return src.Certificate(), nil }
	}
	return append(opts, nats.ClientTLSConfig(certificate, func() (*x509.CertPool, error) { return src.Authorities(), nil })), nil
}

// jwt logs in by the user's JWT in the file, and by a signature with the seed there.
func (a Access) jwt() nats.Option {
	return nats.UserJWT(func() (string, error) {
		text, err := secretfile.Read(a.CredsFile)
		if err != nil {
			return "", err
		}
		return nkeys.ParseDecoratedJWT(text)
	}, signer(a.CredsFile))
}

// nkey logs in by a signature with the seed in the file.
func (a Access) nkey() (nats.Option, error) {
	key, err := nkeyOf(a.NKeyFile)
	if err != nil {
		return nil, err
	}
	defer key.Wipe()
	public, err := key.PublicKey()
	if err != nil {
		return nil, err
	}
	return nats.Nkey(public, signer(a.NKeyFile)), nil
}

// signer signs with the seed in a file, which it reads each time.
func signer(path string) nats.SignatureHandler {
	return func(nonce []byte) ([]byte, error) {
		key, err := nkeyOf(path)
		if err != nil {
			return nil, err
		}
		defer key.Wipe()
		return key.Sign(nonce)
	}
}

// nkeyOf reads the seed in a file, which may contain other text.
func nkeyOf(path string) (nkeys.KeyPair, error) {
	text, err := secretfile.Read(path)
	if err != nil {
		return nil, err
	}
	key, err := nkeys.ParseDecoratedUserNKey(text)
	if err != nil {
		return nil, fmt.Errorf("%s does not contain a NATS user's NKey seed (the private key, which begins with SU): "+
			"correct nats.nkey_file or nats.creds_file", path) // the cause may show it
	}
	return key, nil
}

// secretOf returns the secret in a file. It is empty when the file cannot be read, and
// the server then refuses the client.
func secretOf(path string) string {
	word, err := secretfile.ReadWord(path)
	if err != nil {
		return ""
	}
	return word
}

func accessFault(err error, hint string) error {
	return codes.New("nats_access").Remedy(hint).Errorf("access to NATS: %w", err)
}

// refused reports whether a server refuses this client, or has a certificate that this
// client refuses.
func refused(err error) bool {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrAuthExpired) || errors.Is(err, nats.ErrAuthRevoked) ||
		errors.Is(err, nats.ErrSecureConnRequired) || errors.Is(err, nats.ErrSecureConnWanted) || untrusted
}

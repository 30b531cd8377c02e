package hostfiles

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"healer/config"
)

const (
	day = 24 * time.Hour
	// RenewWithin is how long before its end a certificate is due for renewal.
	RenewWithin = 30 * day
	agentLife   = 2 * 365 * day
	caLife      = 20 * 365 * day
	// backdated allows for hosts whose clocks are behind.
	backdated = day

	startOver = "to replace all secrets see docs/operating/security.md#replace-secrets"
)

// authority is the cluster's CA.
type authority struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// authority reads the CA, or makes one if there is none.
func (m *maker) authority() error {
	public := filepath.Join(m.Config.Secrets, config.CAName)
	_, err := os.Stat(public)
	m.NewCA = errors.Is(err, fs.ErrNotExist)
	key, signer, err := keyAt(m.CAKey)
	if err != nil {
		return err
	}
	if missing := m.put(file{m.CAKey, key}); missing && !m.NewCA {
		return fault(fmt.Errorf("%s, the private key of CA certificate %s, is missing", m.CAKey, public), "run this command on the host where the secrets were created; "+startOver)
	}
	cert, err := m.share(config.CAName, func() ([]byte, error) {
		t := m.template("Healer CA", caLife)
		t.IsCA, t.MaxPathLenZero, t.KeyUsage = true, true, x509.KeyUsageCertSign
		return authority{t, signer}.sign(t, signer)
	})
	if err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fault(fmt.Errorf("cannot load CA certificate %s with the key %s: %w", public, m.CAKey, err), "restore both from a backup; "+startOver)
	}
	if end := pair.Leaf.NotAfter; end.Before(m.Now.Add(RenewWithin)) {
		return fault(fmt.Errorf("no certificates are issued, because CA certificate %s expires too soon or has expired: it is valid only until %s", public, end.Format(time.DateOnly)), startOver)
	}
	m.ca = authority{pair.Leaf, signer}
	return nil
}

// identity returns an agent's key and certificate. A renewal keeps the key: it then changes only one
// file, which a running agent cannot see half done.
func (m *maker) identity(h *Host, member config.Witness) ([]file, error) {
	keyPath, certPath := filepath.Join(m.secrets, config.KeyName), filepath.Join(m.secrets, config.CertName)
	key, signer, err := keyAt(filepath.Join(h.Dir, keyPath))
	if err != nil {
		return nil, err
	}
	cert, _ := os.ReadFile(filepath.Join(h.Dir, certPath)) // one that cannot be read is replaced
	if old, err := tls.X509KeyPair(cert, key); err == nil && !m.Renew && m.good(old.Leaf, member) {
		h.NotAfter = old.Leaf.NotAfter
		return []file{{keyPath, key}, {certPath, cert}}, nil
	}
	t := m.template(member.Name, min(agentLife, m.ca.cert.NotAfter.Sub(m.Now)))
	t.KeyUsage, t.ExtKeyUsage = x509.KeyUsageDigitalSignature, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	for _, host := range hostsOf(member) {
		if ip := net.ParseIP(host); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else {
			t.DNSNames = append(t.DNSNames, host)
		}
	}
	h.NotAfter = t.NotAfter
	cert, err = m.ca.sign(t, signer)
	return []file{{keyPath, key}, {certPath, cert}}, err
}

// good reports whether a certificate is this CA's, names all addresses of the agent, and is not due for renewal.
func (m *maker) good(cert *x509.Certificate, member config.Witness) bool {
	roots := x509.NewCertPool()
	roots.AddCert(m.ca.cert)
	return !slices.ContainsFunc(hostsOf(member), func(host string) bool {
		_, err := cert.Verify(x509.VerifyOptions{DNSName: host, Roots: roots, CurrentTime: m.Now.Add(RenewWithin)})
		return err != nil
	})
}

// hostsOf returns the names and IP addresses at which an agent serves TLS.
func hostsOf(member config.Witness) []string {
	var out []string
	for _, addr := range []string{member.API, member.NATS.Client, member.NATS.Cluster} {
		host, _, err := net.SplitHostPort(addr)
		if ip, err := netip.ParseAddr(host); err == nil {
			host = ip.WithZone("").String()
		}
		if err == nil && !slices.Contains(out, host) {
			out = append(out, host)
		}
	}
	return out
}

func (m *maker) template(name string, life time.Duration) *x509.Certificate {
	return &x509.Certificate{
		Subject:   pkix.Name{Organization: []string{m.Config.Cluster}, CommonName: name},
		NotBefore: m.Now.Add(-backdated), NotAfter: m.Now.Add(life).UTC().Truncate(time.Second), BasicConstraintsValid: true,
	}
}

func (a authority) sign(t *x509.Certificate, holder crypto.Signer) ([]byte, error) {
	der, err := x509.CreateCertificate(rand.Reader, t, a.cert, holder.Public(), a.key)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
}

// keyAt returns the private key in a file, or a new one if there is no such file.
func keyAt(path string) ([]byte, crypto.Signer, error) {
	text, err := readOr(path, newKey)
	if err != nil {
		return nil, nil, err
	}
	if block, _ := pem.Decode(text); block != nil {
		key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		if signer, ok := key.(crypto.Signer); ok && err == nil {
			return text, signer, nil
		}
	}
	return nil, nil, fault(fmt.Errorf("%s has no private key (PKCS #8 in PEM)", path), "restore it from a backup; or remove it, and a new key is made in its place")
}

func newKey() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

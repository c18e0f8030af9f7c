// Package certtest creates real certificates for tests, as PEM files that drm can load.
package certtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Authority is a CA that belongs to one test.
type Authority struct {
	t    testing.TB
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// New creates a CA that writes ca.crt and all issued certificates to dir. It overwrites the files of an earlier CA
// there.
func New(t testing.TB, dir string) *Authority {
	t.Helper()
	return NewUntil(t, dir, time.Now().AddDate(1, 0, 0))
}

// NewUntil is like New, but the CA expires at end instead of in a year.
func NewUntil(t testing.TB, dir string, end time.Time) *Authority {
	t.Helper()
	a := &Authority{t: t, dir: dir}
	a.cert, a.key = a.issue("ca", &x509.Certificate{
		NotAfter: end,
		Subject:  pkix.Name{CommonName: "test authority"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})
	return a
}

// Leaf writes NAME.crt and NAME.key, valid for an hour. The certificate identifies a client called name, and a server
// at that host name or at 127.0.0.1.
func (a *Authority) Leaf(name string) {
	a.t.Helper()
	a.LeafUntil(name, time.Now().Add(time.Hour))
}

// LeafUntil is like Leaf, but the certificate expires at end, which may be in the past.
func (a *Authority) LeafUntil(name string, end time.Time) {
	a.t.Helper()
	a.issue(name, &x509.Certificate{
		NotAfter: end,
		Subject:  pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: []string{name},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

// ServerLeaf writes NAME.crt and NAME.key, valid for a year, only for a server, and only at the given host names.
func (a *Authority) ServerLeaf(name string, hosts ...string) {
	a.t.Helper()
	a.issue(name, &x509.Certificate{
		NotAfter: time.Now().AddDate(1, 0, 0), Subject: pkix.Name{CommonName: name}, DNSNames: hosts,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	})
}

// Cert returns the path of a certificate. The CA's own is named "ca".
func (a *Authority) Cert(name string) string { return filepath.Join(a.dir, name+".crt") }

// Key returns the path of a private key.
func (a *Authority) Key(name string) string { return filepath.Join(a.dir, name+".key") }

// Server returns a server's TLS configuration that presents the named certificate, and requires client certificates
// from this CA.
func (a *Authority) Server(name string) *tls.Config {
	a.t.Helper()
	pair, err := tls.LoadX509KeyPair(a.Cert(name), a.Key(name))
	if err != nil {
		a.t.Fatal(err)
	}
	clients := x509.NewCertPool()
	clients.AddCert(a.cert)
	return &tls.Config{Certificates: []tls.Certificate{pair}, ClientCAs: clients, ClientAuth: tls.RequireAndVerifyClientCert}
}

// issue signs c, and writes the certificate and its key. The first certificate is the CA's, and is self-signed.
func (a *Authority) issue(name string, c *x509.Certificate) (*x509.Certificate, *ecdsa.PrivateKey) {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	c.SerialNumber, err = rand.Int(rand.Reader, big.NewInt(1<<62))
	if err != nil {
		a.t.Fatal(err)
	}
	parent, signer := a.cert, a.key
	if parent == nil {
		parent, signer = c, key
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, signer)
	if err != nil {
		a.t.Fatal(err)
	}
	private, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		a.t.Fatal(err)
	}
	a.write(a.Cert(name), "CERTIFICATE", der)
	a.write(a.Key(name), "EC PRIVATE KEY", private)
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		a.t.Fatal(err)
	}
	return cert, key
}

func (a *Authority) write(path, kind string, der []byte) {
	a.t.Helper()
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		a.t.Fatal(err)
	}
}

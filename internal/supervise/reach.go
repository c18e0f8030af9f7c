//go:build unix

package supervise

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// Reach is how a worker reaches etcd, in a form that its supervisor can use: what a lease.Config says that can be
// written down.
type Reach struct {
	Endpoints                             []string
	Prefix                                string
	CACert, Cert, Key, ServerName         string
	InsecureSkipVerify, InsecureTransport bool
	User, Password                        string
	// Of a program that has its TLS configuration in memory: PEM.
	Roots, Chain, Secret []byte
}

// NewGuard sends the supervisor how cfg reaches etcd, and returns a new cluster.Config.Guard. roots are as for ReachOf.
func (w *Pipe) NewGuard(cfg lease.Config, roots []*x509.Certificate, log *slog.Logger) func(cluster.Guarded) {
	channel := w.Next()
	reach, err := ReachOf(cfg, roots)
	if err == nil {
		err = channel.Reach(reach)
	}
	if err != nil {
		log.Warn("a crash will cost the others the TTL: the supervisor can't reach etcd as this program does", "err", err)
	}
	return channel.Tell
}

// ReachOf returns how a configuration reaches etcd. roots are the authorities that have signed the members'
// certificates, where the configuration has its own in memory: a pool of them can't be read.
func ReachOf(c lease.Config, roots []*x509.Certificate) (Reach, error) {
	r := Reach{
		Endpoints: c.Endpoints, Prefix: c.Prefix, CACert: c.CACert, Cert: c.Cert, Key: c.Key, ServerName: c.ServerName,
		InsecureSkipVerify: c.InsecureSkipVerify, InsecureTransport: c.InsecureTransport, User: c.User, Password: c.Password,
	}
	if len(c.DialOptions) > 0 {
		return r, errors.New("it is reached with dial options, which can't be written down")
	}
	if c.TLS == nil {
		return r, nil
	}
	r.ServerName, r.InsecureSkipVerify = c.TLS.ServerName, c.TLS.InsecureSkipVerify
	for _, root := range roots {
		r.Roots = append(r.Roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw})...)
	}
	if c.TLS.GetClientCertificate != nil || len(c.TLS.Certificates) > 1 {
		return r, errors.New("its client certificate is chosen by a function")
	}
	for _, pair := range c.TLS.Certificates {
		secret, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
		if err != nil {
			return r, fmt.Errorf("the key of its client certificate can't be written down: %w", err)
		}
		r.Secret = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
		for _, der := range pair.Certificate {
			r.Chain = append(r.Chain, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
		}
	}
	return r, nil
}

// config is the configuration that reaches etcd so.
func (r Reach) config() (lease.Config, error) {
	c := lease.Config{
		Endpoints: r.Endpoints, Prefix: r.Prefix, CACert: r.CACert, Cert: r.Cert, Key: r.Key, ServerName: r.ServerName,
		InsecureSkipVerify: r.InsecureSkipVerify, InsecureTransport: r.InsecureTransport, User: r.User, Password: r.Password,
	}
	if r.Roots == nil && r.Chain == nil {
		return c, nil
	}
	c.TLS = &tls.Config{ServerName: r.ServerName, InsecureSkipVerify: r.InsecureSkipVerify, MinVersion: tls.VersionTLS12}
	if r.Roots != nil {
		c.TLS.RootCAs = x509.NewCertPool()
		c.TLS.RootCAs.AppendCertsFromPEM(r.Roots)
	}
	if r.Chain != nil {
		pair, err := tls.X509KeyPair(r.Chain, r.Secret)
		if err != nil {
			return c, fmt.Errorf("read client certificate: %w", err)
		}
		c.TLS.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

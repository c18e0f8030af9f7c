package server

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/certs"
)

const (
	// renewalGrace is how long a node keeps its previous certificate and CAs after it has noticed a renewal. Nodes get
	// their new files at different times, up to two minutes apart in Kubernetes, and the CA may change with them.
	renewalGrace = time.Hour
	// previousProtocol is the ALPN name with which a caller asks for the certificate from before a renewal. It is never
	// negotiated.
	previousProtocol = "drm-previous-certificate"
)

// portTLS is one version of the certificate files of a node's HTTP port.
type portTLS struct {
	leaf     *x509.Certificate
	issuers  []*x509.Certificate // from issuerFile
	server   *tls.Config
	client   clientTLS // for calling other nodes
	expiries []certs.Expiry

	previous  *portTLS // the version before the certificate last changed; may be nil
	renewedAt time.Time
}

// findPrevious returns the version before the last renewal, or nil once renewalGrace has passed.
func (p *portTLS) findPrevious() *portTLS {
	if time.Since(p.renewedAt) > renewalGrace {
		return nil
	}
	return p.previous
}

// configFor returns the server's configuration for a handshake.
func (p *portTLS) configFor(hello *tls.ClientHelloInfo) *tls.Config {
	if previous := p.findPrevious(); previous != nil && slices.Contains(hello.SupportedProtos, previousProtocol) {
		return previous.server
	}
	return p.server
}

// loadPortTLS reads the port's certificate, key and CA files.
func (a *Access) loadPortTLS() (*portTLS, error) {
	pair, err := certs.LoadPair(a.CertFile, a.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("read certificate of the HTTP port: %w", err)
	}
	chain := certs.ParseChain(pair)
	issuers := readIssuersBeside(a.CertFile, chain)
	if a.certs != nil && len(issuers) == 0 && a.certs.Value().leaf.Equal(pair.Leaf) {
		issuers = a.certs.Value().issuers // ca.crt was replaced first
	}
	p := &portTLS{
		leaf: pair.Leaf, issuers: issuers,
		server: &tls.Config{
			Certificates: []tls.Certificate{pair},
			MinVersion:   tls.VersionTLS12,
			NextProtos:   []string{"http/1.1"},
			// A resumed session would still be accepted after its CA was removed.
			SessionTicketsDisabled: true,
		},
		client:   clientTLS{anchors: slices.Concat(chain, issuers), shared: []*x509.Certificate{pair.Leaf}},
		expiries: append(certs.FindExpiry(certs.UseListen, a.CertFile, chain), certs.FindExpiry(certs.UseNodeCA, issuerFile(a.CertFile), issuers)...),
	}
	if usages := pair.Leaf.ExtKeyUsage; len(usages) == 0 || slices.Contains(usages, x509.ExtKeyUsageClientAuth) || slices.Contains(usages, x509.ExtKeyUsageAny) {
		p.client.own = p.server.Certificates // any other certificate would fail the handshake, even with a valid token
	}
	nodeCAs, err := p.client.trustFile(a.NodeCAFile)
	if err != nil {
		return nil, err
	}
	clientCAs, err := p.client.trustFile(a.ClientCAFile)
	if err != nil {
		return nil, err
	}
	p.expiries = slices.Concat(p.expiries, certs.FindExpiry(certs.UseNodeCA, a.NodeCAFile, nodeCAs), certs.FindExpiry(certs.UseClientCA, a.ClientCAFile, clientCAs))
	if a.ClientCAFile != "" {
		// A client without a certificate may still send a token or call the health endpoints.
		p.server.ClientAuth, p.server.ClientCAs = tls.VerifyClientCertIfGiven, addCertificates(x509.NewCertPool(), clientCAs)
	}
	if a.certs != nil {
		last := *a.certs.Value()
		p.previous, p.renewedAt = last.previous, last.renewedAt
		if !last.leaf.Equal(pair.Leaf) {
			last.previous = nil
			p.previous, p.renewedAt = &last, time.Now()
		}
	}
	return p, nil
}

// ReadExpiries returns the expiries of the certificates of the port and of its CAs.
func (a *Access) ReadExpiries() []certs.Expiry {
	if a.Secure() {
		return refresh(a.certs, a.Log).expiries
	}
	cas, _ := new(clientTLS).trustFile(a.NodeCAFile) // each call of a node reports the error
	return certs.FindExpiry(certs.UseNodeCA, a.NodeCAFile, cas)
}

// issuerFile returns the path at which cert-manager writes the CA of certFile.
func issuerFile(certFile string) string { return filepath.Join(filepath.Dir(certFile), "ca.crt") }

// readIssuersBeside returns those CAs in the issuerFile of certFile that have signed a certificate of chain. Nobody has
// configured that file, so whatever else it holds is ignored, and so are its errors.
func readIssuersBeside(certFile string, chain []*x509.Certificate) []*x509.Certificate {
	cas, _ := certs.ReadFile(issuerFile(certFile))
	return slices.DeleteFunc(cas, func(ca *x509.Certificate) bool {
		return !slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return c.CheckSignatureFrom(ca) == nil })
	})
}

// clientTLS has the certificates with which a caller verifies nodes and identifies itself.
type clientTLS struct {
	anchors []*x509.Certificate // trusted in addition to the system's CAs
	// shared are server certificates whose DNS names stand for every node. Nodes often share one certificate that
	// doesn't name their addresses.
	shared []*x509.Certificate
	own    []tls.Certificate
}

// trustFile trusts the certificates in a file, if path is not empty, and returns them. Those that are not CAs count as
// shared, and their issuers are trusted too, so that their renewals are accepted.
func (c *clientTLS) trustFile(path string) ([]*x509.Certificate, error) {
	if path == "" {
		return nil, nil
	}
	all, err := certs.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read CA certificates: %w", err)
	}
	c.anchors = append(c.anchors, all...)
	if shared := slices.DeleteFunc(slices.Clone(all), func(cert *x509.Certificate) bool { return cert.IsCA }); len(shared) > 0 {
		c.shared, c.anchors = append(c.shared, shared...), append(c.anchors, readIssuersBeside(path, all)...)
	}
	return all, nil
}

// configFor returns the configuration for a connection to host that offers the given ALPN protocols.
func (c *clientTLS) configFor(host string, protocols ...string) *tls.Config {
	return &tls.Config{
		ServerName: host, MinVersion: tls.VersionTLS12, Certificates: c.own, NextProtos: protocols,
		InsecureSkipVerify: true, // VerifyConnection verifies instead, accepting several names
		VerifyConnection: func(state tls.ConnectionState) error {
			if err := c.verifyChain(state.PeerCertificates, host); err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
			}
			return nil
		},
	}
}

// verifyChain verifies a server's certificate chain as crypto/tls does, but accepts a shared name in place of host.
func (c *clientTLS) verifyChain(chain []*x509.Certificate, host string) error {
	if err := c.verifyIssuer(chain); err != nil {
		return err
	}
	leaf := chain[0]
	for _, shared := range c.shared {
		for _, name := range shared.DNSNames {
			// A company's CA puts localhost into the certificates of all kinds of servers.
			isSpecific := name != "localhost" || shared.Equal(leaf) || net.ParseIP(host).IsLoopback()
			if isSpecific && leaf.VerifyHostname(name) == nil {
				return nil
			}
		}
	}
	return leaf.VerifyHostname(host)
}

// verifyIssuer verifies that chain leads to one of the anchors or to a CA of the system. It tries the anchors alone
// first, because the first use of the system's CAs parses hundreds of certificates while the handshake waits.
func (c *clientTLS) verifyIssuer(chain []*x509.Certificate) error {
	verify := func(roots *x509.CertPool) error {
		_, err := chain[0].Verify(x509.VerifyOptions{Roots: addCertificates(roots, c.anchors), Intermediates: addCertificates(x509.NewCertPool(), chain[1:])})
		return err
	}
	if verify(x509.NewCertPool()) == nil {
		return nil
	}
	system, err := x509.SystemCertPool()
	if err != nil {
		return fmt.Errorf("read CA certificates: %w", err)
	}
	return verify(system)
}

// addCertificates adds all to pool, and returns pool.
func addCertificates(pool *x509.CertPool, all []*x509.Certificate) *x509.CertPool {
	for _, cert := range all {
		pool.AddCert(cert)
	}
	return pool
}

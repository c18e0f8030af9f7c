package provider

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"slices"
	"time"
)

// Chain selects the provider's certificates. The zero value is a P-256 leaf that the root has signed, which costs the
// least to create and to verify.
type Chain string

// These chains are like public ones, and have a root with RSA-4096.
const (
	RSA   Chain = "RSA"   // the intermediate and the leaf have RSA-2048
	ECDSA Chain = "ECDSA" // the intermediate has P-384, and the leaf P-256
)

// generateKeys returns the keys of the chain, from the root to the leaf.
func (c Chain) generateKeys() (keys []crypto.Signer, err error) {
	add := func(key crypto.Signer, failure error) { keys, err = append(keys, key), errors.Join(err, failure) }
	switch c {
	case RSA:
		add(rsa.GenerateKey(rand.Reader, 4096))
		add(rsa.GenerateKey(rand.Reader, 2048))
		add(rsa.GenerateKey(rand.Reader, 2048))
	case ECDSA:
		add(rsa.GenerateKey(rand.Reader, 4096))
		add(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))
		add(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	default:
		add(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
		keys = append(keys, keys[0])
	}
	return keys, err
}

// newTemplates returns the certificates of the chain before they are signed, from the root to the leaf.
func (c Chain) newTemplates() []*x509.Certificate {
	until := time.Now().AddDate(1, 0, 0)
	root := x509.Certificate{Subject: pkix.Name{CommonName: "CA"}, NotAfter: until, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	leaf := x509.Certificate{Subject: pkix.Name{CommonName: "provider"}, NotAfter: until, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	if c != RSA && c != ECDSA {
		return []*x509.Certificate{&root, &leaf}
	}
	intermediate := root
	intermediate.Subject.CommonName = "intermediate"
	for _, sent := range []*x509.Certificate{&intermediate, &leaf} {
		sent.CRLDistributionPoints, sent.IssuingCertificateURL = []string{"http://crl.example.com/ca.crl"}, []string{"http://ca.example.com/ca.der"}
	}
	leaf.DNSNames = []string{"stream.example.com", "api.example.com", "*.example.com"}
	// The extension has the size of three signed certificate timestamps.
	leaf.ExtraExtensions = []pkix.Extension{{Id: []int{1, 3, 6, 1, 4, 1, 11129, 2, 4, 2}, Value: make([]byte, 370)}}
	return []*x509.Certificate{&root, &intermediate, &leaf}
}

// addTLS returns l with TLS, under a new chain whose root it writes to caFile. After an error it closes l.
func addTLS(l net.Listener, chain Chain, caFile string) (_ net.Listener, err error) {
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Close())
		}
	}()
	keys, err := chain.generateKeys()
	if err != nil {
		return nil, err
	}
	templates := chain.newTemplates()
	var signed [][]byte // from the leaf to the root
	for i, template := range slices.Backward(templates) {
		issuer := max(i-1, 0)
		der, err := x509.CreateCertificate(rand.Reader, template, templates[issuer], keys[i].Public(), keys[issuer])
		if err != nil {
			return nil, err
		}
		signed = append(signed, der)
	}
	last := len(signed) - 1
	if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed[last]}), 0o600); err != nil {
		return nil, err
	}
	return tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{{Certificate: signed[:last], PrivateKey: keys[last]}}}), nil
}

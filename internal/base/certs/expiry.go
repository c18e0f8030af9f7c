package certs

import (
	"bytes"
	"crypto/x509"
	"slices"
	"time"
)

// The uses of certificates, which are the values of a metric's label.
const (
	UseEtcdClient = "etcd_client" // the client certificate for etcd, and its chain
	UseEtcdCA     = "etcd_ca"     // the CAs that verify etcd
	UseEtcdServer = "etcd_server" // the chain that a member of etcd presents
	UseListen     = "listen"      // the certificate of the HTTP port, and its chain
	UseNodeCA     = "node_ca"     // the CAs that verify nodes
	UseClientCA   = "client_ca"   // the CAs that verify clients of the HTTP port
	UseSpec       = "spec"        // the files that the tls fields of specs name
)

// Expiry describes the certificate of a chain or a file that expires first.
type Expiry struct {
	Use     string    `json:"use"`
	Source  string    `json:"source"` // the file, or the address of the server
	Subject string    `json:"subject"`
	At      time.Time `json:"expires"`
}

// maxPrivateBundle is the most certificates in a file that is maintained by hand. Larger files are bundles of public
// CAs, which always hold some that are about to expire and no longer matter.
const maxPrivateBundle = 20

// FindExpiry returns the Expiry of all, or nothing if all is empty or a bundle of public CAs. It ignores a certificate
// if all also has its extension, with the same subject and key.
func FindExpiry(use, source string, all []*x509.Certificate) []Expiry {
	if len(all) == 0 || len(all) > maxPrivateBundle {
		return nil
	}
	needed := slices.DeleteFunc(slices.Clone(all), func(c *x509.Certificate) bool {
		return slices.ContainsFunc(all, func(other *x509.Certificate) bool {
			return other.NotAfter.After(c.NotAfter) && bytes.Equal(other.RawSubject, c.RawSubject) &&
				bytes.Equal(other.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)
		})
	})
	first := slices.MinFunc(needed, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	return []Expiry{{use, source, first.Subject.String(), first.NotAfter}}
}

package lease

import (
	"crypto/x509"
	"time"
)

// CertificateExpiry returns when the client certificate for the next connection expires, or an intermediate in its
// chain if that is earlier. It reads the files as a new connection does. The time is zero if there is no certificate,
// or if a callback in Config.TLS supplies it.
func (s *Store) CertificateExpiry() (expiry time.Time) {
	if s.tls == nil {
		return expiry
	}
	config, err := s.tls.cfg.Load().loadTLS()
	if err != nil {
		config = s.tls.reloader.Value()
	}
	if config.GetClientCertificate != nil || len(config.Certificates) == 0 {
		return expiry
	}
	for _, der := range config.Certificates[0].Certificate {
		if cert, err := x509.ParseCertificate(der); err == nil && (expiry.IsZero() || cert.NotAfter.Before(expiry)) {
			expiry = cert.NotAfter
		}
	}
	return expiry
}

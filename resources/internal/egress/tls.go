package egress

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"unique"

	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/pool"
)

// TLS is the "tls" field of a spec. It is comparable, and equal values give equal configurations.
type TLS struct {
	CAFile             string `json:"ca_file"`
	CertFile           string `json:"cert_file"`
	KeyFile            string `json:"key_file"`
	ServerName         string `json:"server_name"`
	InsecureSkipVerify bool   `json:"insecure_skip_verify"`
	MinVersion         string `json:"min_version" oneof:"1.2 1.3"`
}

// Check validates the settings without reading the files.
func (t TLS) Check() error {
	wrong := []error{specs.InvalidIf((t.CertFile == "") != (t.KeyFile == ""), "tls", "needs both cert_file and key_file, or neither")}
	for _, file := range []struct{ field, path string }{{"tls.ca_file", t.CAFile}, {"tls.cert_file", t.CertFile}, {"tls.key_file", t.KeyFile}} {
		if err := specs.CheckFileName(file.path); err != nil {
			wrong = append(wrong, specs.Invalid(file.field, err.Error()))
		}
	}
	return errors.Join(wrong...)
}

// Config returns the TLS configuration for connections to host. The server's certificate must match host, or
// server_name if that is set. protos are the ALPN protocols to offer.
//
// Call Config for each connection: it rereads the files, so rotated files take effect on the next connection. Do not
// modify the result. Equal settings share one configuration, because thousands of connections would otherwise each hold
// a copy of the CAs.
func (t TLS) Config(host string, protos ...string) (config *tls.Config, err error) {
	s := configKey{TLS: t, protos: strings.Join(protos, ",")}
	if s.ServerName == "" {
		s.ServerName = host
	}
	s.caPEM, err = readPEM(t.CAFile)
	if err != nil {
		return nil, fmt.Errorf("read tls.ca_file: %w", err)
	}
	s.certPEM, err = readPEM(t.CertFile)
	if err == nil {
		s.keyPEM, err = readPEM(t.KeyFile)
	}
	if err != nil {
		return nil, fmt.Errorf("read tls.cert_file and tls.key_file: %w", err)
	}
	return tlsConfigs.Get(s, s.build)
}

// maxPEMBytes is the size limit of a PEM file, several times the size of a bundle of all public CAs.
const maxPEMBytes = 4 << 20

// readPEM returns the contents of a PEM file that a spec names, or the zero value if path is empty. Equal contents
// share their memory, because a system's bundle has 220 KB, and is in the configKey of each host.
func readPEM(path string) (contents unique.Handle[string], err error) {
	if path == "" {
		return contents, nil
	}
	b, err := specs.ReadFile(path, maxPEMBytes)
	return unique.Make(string(b)), err
}

// configKey holds all inputs of a tls.Config, and is its key in the cache.
type configKey struct {
	TLS
	protos                 string                // comma-separated
	caPEM, certPEM, keyPEM unique.Handle[string] // contents of the files
}

// build parses the certificates and returns a new configuration.
func (k configKey) build() (*tls.Config, error) {
	config := &tls.Config{
		ServerName:         k.ServerName,
		InsecureSkipVerify: k.InsecureSkipVerify,
		MinVersion:         tls.VersionTLS12,
		// IIS and Apache renegotiate to ask for a client certificate once they know the path, possibly for each request.
		// crypto/tls requires that the server's certificate stays the same.
		Renegotiation: tls.RenegotiateFreelyAsClient,
	}
	if k.protos != "" {
		config.NextProtos = strings.Split(k.protos, ",")
	}
	if k.MinVersion == "1.3" {
		config.MinVersion = tls.VersionTLS13
	}
	if k.CAFile != "" {
		config.RootCAs = x509.NewCertPool()
		if err := certs.AddPEM(config.RootCAs, k.CAFile, []byte(k.caPEM.Value())); err != nil {
			return nil, fmt.Errorf("read tls.ca_file: %w", err)
		}
	}
	if k.CertFile != "" {
		pair, err := certs.ParsePair([]byte(k.certPEM.Value()), []byte(k.keyPEM.Value()))
		if err != nil {
			return nil, fmt.Errorf("read tls.cert_file and tls.key_file: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// tlsConfigs caches the configurations that are in use in this process.
var tlsConfigs pool.Weak[configKey, tls.Config]

// ExplainTLS adds to a TLS error a hint about which settings to check. It returns other errors unchanged.
func ExplainTLS(err error) error {
	var (
		authority x509.UnknownAuthorityError
		name      x509.HostnameError
		plain     tls.RecordHeaderError
		network   *net.OpError
	)
	switch {
	case errors.As(err, &authority):
		return fmt.Errorf("%w; see tls.ca_file", err)
	case errors.As(err, &name):
		return fmt.Errorf("%w; see url and tls.server_name", err)
	case errors.As(err, &plain):
		return fmt.Errorf("%w; does the server speak TLS on that port?", err)
	case errors.As(err, &network) && network.Op == "remote error": // how crypto/tls reports an alert from the peer
		return fmt.Errorf("%w; see tls.cert_file, tls.key_file and tls.min_version", err)
	}
	return err
}

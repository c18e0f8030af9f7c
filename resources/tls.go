package resources

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync"
	"weak"

	"github.com/drm-cluster/drm/internal/certs"
)

// TLS is the "tls" field of a spec. It is comparable: equal values give equal configurations.
type TLS struct {
	CAFile             string `json:"ca_file"`
	CertFile           string `json:"cert_file"`
	KeyFile            string `json:"key_file"`
	ServerName         string `json:"server_name"`
	InsecureSkipVerify bool   `json:"insecure_skip_verify"`
	MinVersion         string `json:"min_version" oneof:"1.2 1.3"`
}

// Check says what is wrong with the settings as such; files are looked at when they are used.
func (t TLS) Check() error {
	wrong := []error{WrongIf((t.CertFile == "") != (t.KeyFile == ""), "tls", "needs both cert_file and key_file, or neither")}
	for _, file := range []struct{ field, path string }{{"tls.ca_file", t.CAFile}, {"tls.cert_file", t.CertFile}, {"tls.key_file", t.KeyFile}} {
		if err := checkFileName(file.path); err != nil {
			wrong = append(wrong, Wrong(file.field, err.Error()))
		}
	}
	return errors.Join(wrong...)
}

// Client shakes hands over a connection to a server, host:port, as Config says. It ends with ctx.
func (t TLS) Client(ctx context.Context, conn net.Conn, addr string, protos ...string) (*tls.Conn, error) {
	host, _, err := net.SplitHostPort(ASCIIAddress(addr))
	if err != nil {
		return nil, fmt.Errorf("read address: %w", err)
	}
	config, err := t.Config(host, protos...)
	if err != nil {
		return nil, err
	}
	secured := tls.Client(conn, config)
	return secured, secured.HandshakeContext(ctx)
}

// Config returns the configuration for connections to a host, whose name the server has to prove unless server_name has
// another. protos are offered for what is spoken over them. Call it for each connection: the files are read each time,
// so rotated ones count from the next one on. Equal settings share one configuration while it is in use, since
// thousands of connections would each keep their own copy of the authorities: don't change it.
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
	return tlsConfigs.get(s)
}

// maxPEMBytes is several times what all authorities of the world take.
const maxPEMBytes = 4 << 20

func readPEM(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	b, err := readFile(path, maxPEMBytes)
	return string(b), err
}

// configKey is all that a configuration is made of.
type configKey struct {
	TLS
	protos                 string // with commas between them
	caPEM, certPEM, keyPEM string // what the files hold
}

func (s configKey) build() (*tls.Config, error) {
	config := &tls.Config{
		ServerName:         s.ServerName,
		InsecureSkipVerify: s.InsecureSkipVerify,
		MinVersion:         tls.VersionTLS12,
	}
	if s.protos != "" {
		config.NextProtos = strings.Split(s.protos, ",")
	}
	if s.MinVersion == "1.3" {
		config.MinVersion = tls.VersionTLS13
	}
	if s.CAFile != "" {
		config.RootCAs = x509.NewCertPool()
		if err := certs.AddPEM(config.RootCAs, s.CAFile, []byte(s.caPEM)); err != nil {
			return nil, fmt.Errorf("read tls.ca_file: %w", err)
		}
	}
	if s.CertFile != "" {
		pair, err := certs.ParsePair([]byte(s.certPEM), []byte(s.keyPEM))
		if err != nil {
			return nil, fmt.Errorf("read tls.cert_file and tls.key_file: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// tlsConfigs are those in use in this process.
var tlsConfigs = configCache{entries: map[configKey]weak.Pointer[tls.Config]{}}

type configCache struct {
	mu      sync.Mutex
	entries map[configKey]weak.Pointer[tls.Config]
}

func (p *configCache) get(s configKey) (*tls.Config, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if config := p.entries[s].Value(); config != nil {
		return config, nil
	}
	config, err := s.build()
	if err != nil {
		return nil, err
	}
	p.entries[s] = weak.Make(config)
	runtime.AddCleanup(config, p.evict, s)
	return config, nil
}

// evict is called when a configuration is no longer in use; another may have come in its place.
func (p *configCache) evict(s configKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.entries[s].Value() == nil {
		delete(p.entries, s)
	}
}

// ExplainTLS adds to an error of a connection what to look at when TLS is to blame. Other errors stay as they are.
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
	case errors.As(err, &network) && network.Op == "remote error": // so crypto/tls calls what the other side complains of
		return fmt.Errorf("%w; see tls.cert_file, tls.key_file and tls.min_version", err)
	}
	return err
}

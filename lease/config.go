package lease

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/base/text"
)

// Config describes how to connect to etcd. Only Endpoints is required; the other fields have defaults.
type Config struct {
	Endpoints []string // http://host:port, https://host:port or host:port
	Prefix    string   // prefix of every key; ends in /; default /drm/

	CACert     string // file of trusted CA certificates; default: the system's
	Cert, Key  string // files of the client certificate and its key
	ServerName string // name that the server's certificate must have; default: the endpoint's host
	// TLS, if set, replaces the fields above, for programs that have their certificates in memory. DialOptions are
	// passed to gRPC in addition to the store's own.
	TLS         *tls.Config
	DialOptions []grpc.DialOption
	// InsecureSkipVerify accepts any server certificate.
	InsecureSkipVerify bool
	// InsecureTransport uses plaintext for an endpoint without http:// or https://, even when TLS fields are set.
	InsecureTransport bool

	User, Password string
	// RereadLogin, if set, is called when etcd refuses the login. The user and password that it returns replace the
	// configured ones. It may be called concurrently.
	RereadLogin func() (user, password string, err error)

	DialTimeout    time.Duration // how long a request waits for a connection to one endpoint; default 2 s
	RequestTimeout time.Duration // for each request, including all its attempts; default 5 s
	PingEvery      time.Duration // interval of gRPC keepalive pings; default and minimum 10 s
	PingTimeout    time.Duration // timeout of such a ping; default 6 s

	FreshEvery     time.Duration // how often Follow proves that it is up to date; default 700 ms
	ReconcileEvery time.Duration // how often Follow relists in the background, unless etcd is busy; default 10 min
	PageSize       int           // keys per page when etcd can't stream a listing; default 50,000
	// TendEvery is how often the store polls etcd's member list and alarms, so that it can follow when members are
	// replaced one by one. If it is 0, the store never polls and uses only Endpoints.
	TendEvery time.Duration

	// Observe is called after every request with its name (auth, check, commit, grant, list, read, renew, revoke), its
	// duration including all attempts, and its error. It must not block.
	Observe func(op string, took time.Duration, err error)
	// Notice is called when Follow restarts, with the reason: compacted, lost, silent, behind, no_leader, auth or
	// restored. It is called with reconcile when Follow relists in the background. It must not block.
	Notice func(reason string)
	Log    *slog.Logger // default: none
}

// FromEnv returns the configuration that etcdctl would use in the same environment. lookup is os.LookupEnv or a
// replacement for it. An error names the invalid variable.
func FromEnv(lookup func(string) (string, bool)) (Config, error) {
	e := envReader{lookup: lookup}
	c := Config{
		CACert:             e.readString("CACERT"),
		Cert:               e.readString("CERT"),
		Key:                e.readString("KEY"),
		InsecureSkipVerify: e.readBool("INSECURE_SKIP_TLS_VERIFY", false),
		User:               e.readString("USER"),
		Password:           e.readString("PASSWORD"),
		DialTimeout:        e.readDuration("DIAL_TIMEOUT"),
		RequestTimeout:     e.readDuration("COMMAND_TIMEOUT"),
		PingEvery:          e.readDuration("KEEPALIVE_TIME"),
		PingTimeout:        e.readDuration("KEEPALIVE_TIMEOUT"),
	}
	if list := e.readString("ENDPOINTS"); list != "" {
		c.Endpoints = text.SplitList(list)
		if len(c.Endpoints) == 0 {
			e.errs = append(e.errs, fmt.Errorf("read ETCDCTL_ENDPOINTS %q: the list has no endpoint", list))
		}
	} else if e.readString("DISCOVERY_SRV") != "" {
		e.errs = append(e.errs, errors.New("read ETCDCTL_DISCOVERY_SRV: DNS discovery is not supported; list the members in ETCDCTL_ENDPOINTS"))
	}
	if c.Password == "" {
		// etcdctl splits ETCDCTL_USER into user and password only if ETCDCTL_PASSWORD is not set.
		c.User, c.Password, _ = strings.Cut(c.User, ":")
	}
	if !e.readBool("INSECURE_TRANSPORT", true) {
		for i, endpoint := range c.Endpoints {
			if !strings.Contains(endpoint, "://") {
				c.Endpoints[i] = "https://" + endpoint
			}
		}
	}
	return c, errors.Join(e.errs...)
}

// envReader reads ETCDCTL_ variables and collects their errors.
type envReader struct {
	lookup func(string) (string, bool)
	errs   []error
}

// readString returns the trimmed value of ETCDCTL_name, or "" if it is not set.
func (e *envReader) readString(name string) string {
	v, ok := e.lookup("ETCDCTL_" + name)
	if !ok {
		return ""
	}
	return strings.TrimSpace(v)
}

// readBool parses ETCDCTL_name as a boolean. It returns fallback if the variable is not set.
func (e *envReader) readBool(name string, fallback bool) bool {
	v := e.readString(name)
	if v == "" {
		return fallback
	}
	b, err := strconv.ParseBool(v)
	if err != nil {
		e.errs = append(e.errs, fmt.Errorf("read ETCDCTL_%s %q: write true or false", name, v))
	}
	return b
}

// readDuration parses ETCDCTL_name as a positive duration. It returns 0 if the variable is not set.
func (e *envReader) readDuration(name string) time.Duration {
	v := e.readString(name)
	if v == "" {
		return 0
	}
	d, err := time.ParseDuration(v)
	if err != nil || d <= 0 {
		e.errs = append(e.errs, fmt.Errorf("read ETCDCTL_%s %q: write a number with a unit, such as 5s", name, v))
	}
	return d
}

// Validate returns an error that describes the first invalid setting and how to fix it. It reads the certificate files.
func (c Config) Validate() error {
	if len(c.Endpoints) == 0 {
		return errors.New("configure etcd: no endpoints; give at least one, such as http://127.0.0.1:2379")
	}
	secure := map[bool]string{}
	for _, e := range c.Endpoints {
		target, err := c.parseEndpoint(e)
		if err != nil {
			return fmt.Errorf("configure etcd: %w", err)
		}
		secure[target.secure] = e
	}
	switch {
	case len(secure) == 2:
		return fmt.Errorf("configure etcd: %s uses TLS and %s does not; give all endpoints the same scheme", secure[true], secure[false])
	case !strings.HasSuffix(c.prefix(), "/") || len(c.prefix()) > 256:
		return fmt.Errorf("configure etcd: prefix %q must end in / and have at most 256 bytes, such as /drm/", c.Prefix)
	case (c.Cert == "") != (c.Key == ""):
		return errors.New("configure etcd: a client certificate needs both its certificate file and its key file")
	case (c.User == "") != (c.Password == ""):
		return errors.New("configure etcd: give both a user and a password (ETCDCTL_USER=name:password), or neither")
	case c.usesTLS() && secure[true] == "":
		return fmt.Errorf("configure etcd: certificates are given but %s is plain text; write https://", secure[false])
	}
	for _, d := range []time.Duration{c.DialTimeout, c.RequestTimeout, c.PingEvery, c.PingTimeout, c.FreshEvery, c.ReconcileEvery, c.TendEvery} {
		if d < 0 {
			return fmt.Errorf("configure etcd: %v is negative; durations must be positive, or 0 for the default", d)
		}
	}
	if secure[true] != "" {
		if _, err := c.loadTLS(); err != nil {
			return fmt.Errorf("configure etcd: %w", err)
		}
	}
	return nil
}

// endpointAddress is a parsed endpoint.
type endpointAddress struct {
	address string // host:port
	secure  bool
}

// parseEndpoint parses an endpoint. One without a scheme uses TLS if TLS is configured and InsecureTransport is not
// set.
func (c Config) parseEndpoint(endpoint string) (endpointAddress, error) {
	if strings.Contains(endpoint, "@") { // checked first, because the other errors would show the password
		return endpointAddress{}, errors.New("read endpoint: user and password don't belong there; set them separately")
	}
	e := strings.TrimSpace(endpoint)
	if !strings.Contains(e, "://") {
		scheme := "http://"
		if c.usesTLS() && !c.InsecureTransport {
			scheme = "https://"
		}
		e = scheme + e
	}
	u, err := url.Parse(e)
	if err != nil {
		return endpointAddress{}, fmt.Errorf("read endpoint %q: %w", endpoint, err)
	}
	_, port, err := net.SplitHostPort(u.Host)
	switch {
	case u.Scheme != "http" && u.Scheme != "https":
		return endpointAddress{}, fmt.Errorf("read endpoint %q: write http://host:port or https://host:port", endpoint)
	case err != nil || port == "" || u.Hostname() == "":
		return endpointAddress{}, fmt.Errorf("read endpoint %q: host and port are needed, such as %s://etcd-0:2379", endpoint, u.Scheme)
	case strings.Trim(u.Path, "/") != "" || u.RawQuery != "":
		return endpointAddress{}, fmt.Errorf("read endpoint %q: nothing may follow the port", endpoint)
	}
	return endpointAddress{address: u.Host, secure: u.Scheme == "https"}, nil
}

func (c Config) usesTLS() bool {
	return c.TLS != nil || c.CACert != "" || c.Cert != "" || c.ServerName != "" || c.InsecureSkipVerify
}

func (c Config) prefix() string {
	if c.Prefix == "" {
		return "/drm/"
	}
	return c.Prefix
}

// withDefaults returns c with defaults for the fields that are not set.
func (c Config) withDefaults() Config {
	c.Prefix = c.prefix()
	setDefault(&c.DialTimeout, 2*time.Second)
	setDefault(&c.RequestTimeout, 5*time.Second)
	setDefault(&c.PingEvery, 10*time.Second)
	setDefault(&c.PingTimeout, 6*time.Second)
	setDefault(&c.FreshEvery, 700*time.Millisecond)
	setDefault(&c.ReconcileEvery, 10*time.Minute)
	setDefault(&c.PageSize, 50_000)
	if c.Observe == nil {
		c.Observe = func(string, time.Duration, error) {}
	}
	if c.Notice == nil {
		c.Notice = func(string) {}
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

func setDefault[T ~int | ~int64](v *T, fallback T) {
	if *v == 0 {
		*v = fallback
	}
}

// loadTLS returns a copy of c.TLS if it is set, or else builds a TLS configuration from the certificate files.
func (c Config) loadTLS() (*tls.Config, error) {
	if c.TLS != nil {
		return c.TLS.Clone(), nil
	}
	t := &tls.Config{ServerName: c.ServerName, InsecureSkipVerify: c.InsecureSkipVerify, MinVersion: tls.VersionTLS12}
	if c.CACert != "" {
		t.RootCAs = x509.NewCertPool()
		if err := certs.AddFile(t.RootCAs, c.CACert); err != nil {
			return nil, fmt.Errorf("read CA certificates: %w", err)
		}
	}
	if c.Cert != "" {
		pair, err := certs.LoadPair(c.Cert, c.Key)
		if err != nil {
			return nil, fmt.Errorf("read client certificate %s: %w", c.Cert, err)
		}
		t.Certificates = []tls.Certificate{pair}
	}
	return t, nil
}

// reloadingCredentials are gRPC transport credentials that reload the certificate files, including the CAs, for each
// new connection. Short-lived certificates are renewed in place, without a signal. The last good certificates stay in
// use while the files are unusable, such as when a new key has not been written yet.
type reloadingCredentials struct {
	cfg      atomic.Pointer[Config] // names the files
	reloader *certs.Reloader[*tls.Config]
}

// newReloadingCredentials loads the certificate files of cfg, and fails if they are unusable.
func newReloadingCredentials(cfg Config) (r *reloadingCredentials, err error) {
	r = &reloadingCredentials{}
	r.cfg.Store(&cfg)
	r.reloader, err = certs.NewReloader(func() (*tls.Config, error) { return r.cfg.Load().loadTLS() })
	return r, err
}

// current returns credentials with the last good certificates.
func (r *reloadingCredentials) current() credentials.TransportCredentials {
	return credentials.NewTLS(r.reloader.Value())
}

// ClientHandshake reloads the certificate files and performs the TLS handshake.
func (r *reloadingCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if err := r.reloader.Reload(); err != nil {
		r.cfg.Load().Log.Warn("the certificate files for etcd are unusable; connecting with the previous certificates", "err", err)
	}
	return r.current().ClientHandshake(ctx, authority, conn)
}

func (r *reloadingCredentials) ServerHandshake(net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("TLS handshake: these credentials are for clients only")
}

func (r *reloadingCredentials) Info() credentials.ProtocolInfo { return r.current().Info() }

// Clone returns r itself, so that a connection sees later reloads.
func (r *reloadingCredentials) Clone() credentials.TransportCredentials { return r }

// OverrideServerName is required by gRPC's interface but no longer called. The name comes from Config.
func (r *reloadingCredentials) OverrideServerName(string) error { return nil }

// ReloadTLS reloads the certificate files, as each new connection also does. Open connections are not affected. If a
// file is unusable, it returns an error and the previous certificates stay in use. Without TLS it does nothing.
func (s *Store) ReloadTLS() error {
	if s.tls == nil {
		return nil
	}
	if err := s.tls.reloader.Reload(); err != nil {
		return fmt.Errorf("reload certificates: %w; the previous certificates stay in use", err)
	}
	return nil
}

// peekConfig returns the configuration that the next connection will use, without changing the current one.
func (r *reloadingCredentials) peekConfig() *tls.Config {
	config, err := r.cfg.Load().loadTLS()
	if err != nil {
		config = r.reloader.Value()
	}
	return config
}

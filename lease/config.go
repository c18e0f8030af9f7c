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

	"github.com/drm-cluster/drm/internal/certs"
	"github.com/drm-cluster/drm/internal/text"
)

// Config says how to reach etcd. Only Endpoints is required; Validate fills in the rest.
type Config struct {
	Endpoints []string // http://host:port, https://host:port or host:port
	Prefix    string   // of every key; ends in /; default /drm/

	CACert     string // file of the authorities to trust; default: the system's
	Cert, Key  string // files of the client certificate
	ServerName string // that the server's certificate must have; default: the endpoint's host
	// TLS, if set, stands for all of these, and DialOptions go to gRPC beside the store's own: for programs that have
	// them in memory.
	TLS         *tls.Config
	DialOptions []grpc.DialOption
	// InsecureSkipVerify accepts any server certificate.
	InsecureSkipVerify bool
	// InsecureTransport speaks plain text to an endpoint without http:// or https://, even when TLS fields are set.
	InsecureTransport bool

	User, Password string

	DialTimeout    time.Duration // for one attempt to connect; default 2 s
	RequestTimeout time.Duration // for each request, all its attempts included; default 5 s
	PingEvery      time.Duration // how often an idle connection is tested; default and least 10 s
	PingTimeout    time.Duration // how long such a test may take; default 6 s

	FreshEvery     time.Duration // how often Follow proves that it is up to date; default 700 ms
	ReconcileEvery time.Duration // how often Follow lists again in the background; default 10 min
	PageSize       int           // keys in a page of a listing, from an etcd that can't stream it; default 50,000
	// TendEvery is how often etcd's list of its members and its alarms are looked at, for as long as the store is open:
	// members are replaced one after the other. 0: never; Endpoints are all that is asked.
	TendEvery time.Duration

	// Observe is told every request when it is over: its name (auth, check, commit, grant, list, read, renew,
	// revoke), how long it took with all its attempts, and its outcome. It must not block.
	Observe func(op string, took time.Duration, err error)
	// Notice is told when Follow starts over: compacted, lost, silent, no_leader, auth, restored; and reconcile
	// when it lists again in the background. It must not block.
	Notice func(reason string)
	Log    *slog.Logger // default: none
}

// FromEnv returns the configuration that etcdctl would use with the same environment; lookup is os.LookupEnv
// or a part of it. The error names the variable.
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
			e.errs = append(e.errs, fmt.Errorf("read ETCDCTL_ENDPOINTS %q: it names no endpoint", list))
		}
	} else if e.readString("DISCOVERY_SRV") != "" {
		e.errs = append(e.errs, errors.New("read ETCDCTL_DISCOVERY_SRV: DNS discovery is not supported; list the members in ETCDCTL_ENDPOINTS"))
	}
	if c.Password == "" {
		// etcdctl takes the password from the user's variable only when it has none of its own.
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

// envReader reads ETCDCTL_ variables and gathers what is wrong with them.
type envReader struct {
	lookup func(string) (string, bool)
	errs   []error
}

func (e *envReader) readString(name string) string {
	v, ok := e.lookup("ETCDCTL_" + name)
	if !ok {
		return ""
	}
	return strings.TrimSpace(v)
}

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

// Validate says what is wrong and what to do about it. It reads the certificate files.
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
		return fmt.Errorf("configure etcd: %s is spoken to with TLS and %s without; give all endpoints the same scheme", secure[true], secure[false])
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

// endpointAddress is an endpoint taken apart.
type endpointAddress struct {
	address string // host:port
	secure  bool
}

func (c Config) parseEndpoint(endpoint string) (endpointAddress, error) {
	if strings.Contains(endpoint, "@") { // first, for the other errors show the endpoint
		return endpointAddress{}, errors.New("read endpoint: user and password don't belong there; give them by themselves")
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

// withDefaults returns the configuration with defaults for what is not set.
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

func (c Config) loadTLS() (*tls.Config, error) {
	if c.TLS != nil {
		return c.TLS.Clone(), nil
	}
	t := &tls.Config{ServerName: c.ServerName, InsecureSkipVerify: c.InsecureSkipVerify, MinVersion: tls.VersionTLS12}
	if c.CACert != "" {
		t.RootCAs = x509.NewCertPool()
		if err := certs.Add(t.RootCAs, c.CACert); err != nil {
			return nil, fmt.Errorf("read CA certificates: %w", err)
		}
	}
	if c.Cert != "" {
		pair, err := certs.Pair(c.Cert, c.Key)
		if err != nil {
			return nil, fmt.Errorf("read client certificate %s: %w", c.Cert, err)
		}
		t.Certificates = []tls.Certificate{pair}
	}
	return t, nil
}

// reloadingCredentials are transport credentials that read the files for each new connection, the authorities too: certificates
// that live for hours are renewed in place, and nobody sends a signal then. What was read last stays in use while the
// files can't be used, such as a certificate whose key has not been written yet.
type reloadingCredentials struct {
	cfg      atomic.Pointer[Config] // that names the files
	reloader *certs.Reloader[*tls.Config]
}

func newReloadingCredentials(cfg Config) (r *reloadingCredentials, err error) {
	r = &reloadingCredentials{}
	r.cfg.Store(&cfg)
	r.reloader, err = certs.NewReloader(func() (*tls.Config, error) { return r.cfg.Load().loadTLS() })
	return r, err
}

func (r *reloadingCredentials) current() credentials.TransportCredentials {
	return credentials.NewTLS(r.reloader.Value())
}

func (r *reloadingCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if err := r.reloader.Reload(); err != nil {
		r.cfg.Load().Log.Warn("connect to etcd with the certificates read before; those in the files can't be used", "err", err)
	}
	return r.current().ClientHandshake(ctx, authority, conn)
}

func (r *reloadingCredentials) ServerHandshake(net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("shake hands: these credentials are a client's")
}

func (r *reloadingCredentials) Info() credentials.ProtocolInfo { return r.current().Info() }

// Clone returns r: a connection must see what is read later.
func (r *reloadingCredentials) Clone() credentials.TransportCredentials { return r }

// OverrideServerName is part of gRPC's interface and not used by it any more; the name comes from Config.
func (r *reloadingCredentials) OverrideServerName(string) error { return nil }

// ReloadTLS reads the certificate files, as each new connection does by itself; connections that are open stay. When a
// file can't be used, the error says so and nothing changes. Without TLS it does nothing.
func (s *Store) ReloadTLS() error {
	if s.tls == nil {
		return nil
	}
	if err := s.tls.reloader.Reload(); err != nil {
		return fmt.Errorf("reload certificates: %w; the ones read before stay in use", err)
	}
	return nil
}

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

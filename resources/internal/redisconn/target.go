package redisconn

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

const (
	defaultPort  = "6379"
	sentinelPort = "26379"
	maxDB        = 1 << 16
	maxSentinels = 16
)

// Target holds the spec fields for a Redis server and its credentials. Embed it in a spec, set it to DefaultTarget
// before decoding, and call Check afterwards.
type Target struct {
	// URL is redis:// or rediss:// (TLS) with user, host, port and database number. Only the host is required.
	URL      string       `json:"url"`
	Password specs.Secret `json:"password"`
	// Sentinel locates the server if its Master is set. URL must then have no host.
	Sentinel Sentinel   `json:"sentinel"`
	TLS      egress.TLS `json:"tls"`
	Network  Network    `json:"network"`
	// DialTimeout limits the time for each server from the end of the DNS lookup to the reply to AUTH.
	DialTimeout cluster.Duration `json:"dial_timeout" min:"100ms" max:"5m"`
}

// Sentinel configures master discovery with Redis Sentinel. All sentinels are watched, and the best-informed one
// decides. They are reached over TLS if the URL's scheme is rediss.
type Sentinel struct {
	Master   string       `json:"master"`
	Addrs    []string     `json:"addrs"` // host or host:port
	Username string       `json:"username"`
	Password specs.Secret `json:"password"`
}

// Network has the fields of egress.Network.
type Network struct {
	AllowHTTP  bool           `json:"allow_http"`  // has no effect for Redis
	AllowCIDRs []netip.Prefix `json:"allow_cidrs"` // allowed addresses; empty allows all
	DenyCIDRs  []netip.Prefix `json:"deny_cidrs"`  // denied addresses
	Ports      []int          `json:"ports"`       // allowed ports; empty allows all
	// Proxy is http://host:port or http://user@host:port. Each connection is tunneled through it with CONNECT.
	Proxy         string       `json:"proxy"`
	ProxyPassword specs.Secret `json:"proxy_password"`
}

// DefaultTarget returns a Target with the defaults.
func DefaultTarget() Target { return Target{DialTimeout: cluster.Duration(5 * time.Second)} }

// Check validates the target without accessing files or the network. Its errors contain no secrets.
func (t *Target) Check() error {
	password, inline := t.Password.Written()
	return errors.Join(
		t.checkURL(),
		specs.InvalidIf(inline && password == "" && t.user() != "", "password",
			`is missing, but url has a user; set it, for example to {"from_env": "NAME"}`),
		t.TLS.Check(),
		t.checkNetwork(),
	)
}

// checkNetwork validates the network field and checks that it allows the URL's port.
func (t *Target) checkNetwork() error {
	network := t.Network.toEgressRules()
	if err := network.Check(); err != nil || t.Sentinel.Master != "" {
		return err
	}
	_, port, err := net.SplitHostPort(t.address())
	if err != nil {
		return nil // reported by checkURL
	}
	return network.CheckPort("url", port)
}

// checkURL validates the URL and its combination with the sentinel field.
func (t *Target) checkURL() error {
	const example = "redis://user@host:6379/0, with TLS rediss://…"
	if t.URL == "" {
		return specs.Invalid("url", "is missing; use "+example)
	}
	u, err := url.Parse(t.URL)
	if err != nil {
		return specs.Invalid("url", "is malformed; use "+example) // err would quote the URL, including a password
	}
	db, dbErr := strconv.Atoi(strings.TrimPrefix(u.Path, "/"))
	switch _, hasPassword := u.User.Password(); {
	case u.Scheme != "redis" && u.Scheme != "rediss":
		return specs.Invalid("url", fmt.Sprintf("has the scheme %q; it must be \"redis\" or \"rediss\"", u.Scheme))
	case hasPassword:
		return specs.Invalid("url", `contains a password, which logs would show; put it into password, such as {"from_env": "NAME"}`)
	case u.RawQuery != "" || u.ForceQuery || u.Fragment != "" || u.Opaque != "":
		return specs.Invalid("url", "has more than user, host, port and database; use "+example)
	case u.Path != "" && u.Path != "/" && (dbErr != nil || db < 0 || db > maxDB):
		return specs.Invalid("url", "has a database that is not a number from 0 to "+strconv.Itoa(maxDB)+", such as /0")
	case t.Sentinel.Master != "":
		return t.checkSentinel(u)
	case len(t.Sentinel.Addrs) > 0 || t.Sentinel.Username != "" || t.Sentinel.Password != specs.Secret{}:
		return specs.Invalid("sentinel.master", "is missing; it is the name under which the sentinels know the master")
	case u.Hostname() == "":
		return specs.Invalid("url", "has no host; use "+example)
	}
	return checkAddress("url", u.Host)
}

// checkSentinel validates the sentinel addresses and checks that u has no host.
func (t *Target) checkSentinel(u *url.URL) error {
	if u.Host != "" {
		return specs.Invalid("url", "has a host, but the sentinels provide the master's address; remove the host, as in redis://user@/0")
	}
	if n := len(t.Sentinel.Addrs); n < 1 || n > maxSentinels {
		return specs.Invalid("sentinel.addrs", fmt.Sprintf("has %d addresses; use 1 to %d, such as [\"host:26379\"]", n, maxSentinels))
	}
	for i, addr := range t.Sentinel.Addrs {
		if err := checkAddress(fmt.Sprintf("sentinel.addrs[%d]", i), addr); err != nil {
			return err
		}
	}
	return nil
}

// checkAddress validates an address of the form host or host:port.
func checkAddress(field, addr string) error {
	u, err := url.Parse("redis://" + addr)
	if err != nil || u.Host != addr || u.Hostname() == "" {
		return specs.Invalid(field, "is not host or host:port")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); strings.HasSuffix(addr, ":") || u.Port() != "" && (err != nil || port == 0) {
		return specs.Invalid(field, fmt.Sprintf("has port %q; it must be from 1 to 65535", u.Port()))
	}
	return nil
}

// parsedURL returns the parsed URL, which must have passed Check.
func (t *Target) parsedURL() *url.URL {
	if u, err := url.Parse(t.URL); err == nil {
		return u
	}
	return &url.URL{}
}

func (t *Target) user() string { return t.parsedURL().User.Username() }

func (t *Target) usesTLS() bool { return t.parsedURL().Scheme == "rediss" }

func (t *Target) database() int {
	n, _ := strconv.Atoi(strings.TrimPrefix(t.parsedURL().Path, "/")) // the default is 0
	return n
}

func (t *Target) address() string { return withPort(t.parsedURL().Host, defaultPort) }

// withPort returns a validated address as host:port, using fallback if it has no port.
func withPort(addr, fallback string) string {
	u := url.URL{Host: addr}
	port := u.Port()
	if port == "" {
		port = fallback
	}
	return httpx.ASCIIAddress(net.JoinHostPort(u.Hostname(), port))
}

// String returns the server's name for logs and errors, without user and password.
func (t *Target) String() string {
	if t.Sentinel.Master != "" {
		return "sentinel " + t.Sentinel.Master
	}
	return t.address()
}

// ConnKey is a key for sharing connections: targets whose connections are interchangeable have equal keys. It is
// comparable. It contains secrets and must not be printed.
type ConnKey struct {
	url, sentinel, network     string
	password, sentinelPassword specs.Secret
	proxyPassword              specs.Secret
	tls                        egress.TLS
}

// ConnKey returns the target's connection key, which covers server, user, database, credentials and network settings.
func (t *Target) ConnKey() ConnKey {
	u := t.parsedURL()
	return ConnKey{
		url:              fmt.Sprintf("%s %q %s %d", u.Scheme, t.user(), t.address(), t.database()),
		sentinel:         fmt.Sprintf("%q %q %q", t.Sentinel.Master, t.Sentinel.Addrs, t.Sentinel.Username),
		network:          fmt.Sprintf("%s %s %v %s", t.Network.AllowCIDRs, t.Network.DenyCIDRs, t.Network.Ports, t.Network.Proxy),
		proxyPassword:    t.Network.ProxyPassword,
		password:         t.Password,
		sentinelPassword: t.Sentinel.Password,
		tls:              t.TLS,
	}
}

// toEgressRules converts n to the type that the egress guard takes.
func (n Network) toEgressRules() egress.Network {
	return egress.Network(n)
}

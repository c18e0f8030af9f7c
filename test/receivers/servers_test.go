//go:build linux && e2e

package receivers

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

// chain is the running servers of one set-up.
type chain struct {
	servers []*servertest.Server // the final receiver first, the server that drm connects to last
	nginx   servertest.Nginx     // set if drm connects to nginx
	caFile  string               // set if drm connects with TLS
	proto   string               // the protocol that drm is expected to use

	address      string // replaces the address of the front server in the URL
	forwardProxy string // the network.proxy
}

// starter starts a server and adds it to the front of a chain.
type starter func(t *testing.T, c *chain)

func (c *chain) receiver() *servertest.Server { return c.servers[0] }
func (c *chain) front() *servertest.Server    { return c.servers[len(c.servers)-1] }

// findAddress returns the host and port of the chain's URL.
func (c *chain) findAddress() string {
	if c.address != "" {
		return c.address
	}
	return c.front().Address
}

func (c *chain) url() string {
	if c.caFile != "" {
		return "https://" + c.findAddress()
	}
	return "http://" + c.findAddress()
}

// logEntry is one request in a server's log. Apache, HAProxy and nginx log only Path, Proto and Status.
type logEntry struct {
	Path      string `json:"path"`
	Proto     string `json:"proto"`
	Status    int    `json:"status"`
	SHA256    string `json:"sha256"` // of the body, if the body was complete
	UserAgent string `json:"user_agent"`
	Error     string `json:"error"`
}

// readLog returns the requests that a server has logged so far.
func readLog(t *testing.T, s *servertest.Server) []logEntry {
	t.Helper()
	var entries []logEntry
	for line := range strings.Lines(s.Stdout()) {
		if !strings.HasSuffix(line, "\n") {
			break // the server is still writing this line
		}
		var entry logEntry
		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			t.Fatalf("parse log of %s: %v: %s", s.Name, err, line)
		}
		entries = append(entries, entry)
	}
	return entries
}

func startScript(t *testing.T, c *chain, interpreter, script string, args ...string) {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("testdata", script))
	if err != nil {
		t.Fatal(err)
	}
	address := ports.Take(t, "127.0.0.1")
	c.servers = append(c.servers, servertest.Start(t, address, interpreter, append([]string{path, address}, args...)...))
}

// pythonStarter returns a starter for testdata/receiver.py, which describes the modes.
func pythonStarter(mode string) starter {
	return func(t *testing.T, c *chain) {
		startScript(t, c, servertest.FindProgram(t, "python3", "python3"), "receiver.py", mode)
	}
}

func startNodeReceiver(t *testing.T, c *chain) {
	startScript(t, c, servertest.FindProgram(t, "node", "nodejs"), "receiver.mjs")
}

func startNodeGateway(t *testing.T, c *chain) {
	startScript(t, c, servertest.FindProgram(t, "node", "nodejs"), "receiver.mjs", c.url())
}

type nginxOptions struct {
	tls, http2 bool
	directives string
}

func nginxStarter(options nginxOptions) starter {
	return func(t *testing.T, c *chain) {
		cfg := servertest.NginxConfig{
			Backend: c.url(), HTTP2: options.http2, Directives: options.directives,
			AccessLog: `{"path": "$request_uri", "proto": "$server_protocol", "status": $status}`,
		}
		if options.tls {
			ca := certtest.New(t, t.TempDir())
			ca.Leaf("nginx")
			cfg.Cert, cfg.Key, c.caFile = ca.Cert("nginx"), ca.Key("nginx"), ca.Cert("ca")
		}
		if options.http2 {
			c.proto = "HTTP/2.0"
		}
		c.nginx = servertest.StartNginx(t, cfg)
		c.servers = append(c.servers, c.nginx.Server)
	}
}

// apacheConfig uses Debian's module directory. User and Group take effect only if the test runs as root. The idle
// timeout is raised from 5 s, which a busy machine could reach.
const apacheConfig = `LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule proxy_module /usr/lib/apache2/modules/mod_proxy.so
LoadModule proxy_http_module /usr/lib/apache2/modules/mod_proxy_http.so
ServerName 127.0.0.1
User #65534
Group #65534
DefaultRuntimeDir .
PidFile apache.pid
StartServers 1
KeepAliveTimeout 600
ErrorLog /dev/stderr
CustomLog /dev/stdout '{"path": "%%U", "proto": "%%H", "status": %%>s}'
Listen %s
ProxyPass / %s/
`

func startApache(t *testing.T, c *chain) {
	program, address := servertest.FindProgram(t, "apache2", "apache2"), ports.Take(t, "127.0.0.1")
	config := servertest.WriteConfig(t, fmt.Sprintf(apacheConfig, address, c.url()))
	c.servers = append(c.servers, servertest.Start(t, address, program, "-DFOREGROUND", "-d", filepath.Dir(config), "-f", config))
}

// haproxyConfig has dontlognull, as Debian's configuration does: the readiness check connects without sending a
// request.
const haproxyConfig = `global
  maxconn 100
  log stdout format raw local0 info
defaults
  mode http
  log global
  option dontlognull
  timeout connect 10m
  timeout client 10m
  timeout server 10m
frontend webhooks
  bind %s
  log-format '{"path": "%%HP", "proto": "%%HV", "status": %%ST}'
  default_backend receivers
backend receivers
  server receiver %s
`

func startHAProxy(t *testing.T, c *chain) {
	program, address := servertest.FindProgram(t, "haproxy", "haproxy"), ports.Take(t, "127.0.0.1")
	config := servertest.WriteConfig(t, fmt.Sprintf(haproxyConfig, address, c.front().Address))
	c.servers = append(c.servers, servertest.Start(t, address, program, "-db", "-f", config))
}

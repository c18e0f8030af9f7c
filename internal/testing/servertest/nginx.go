package servertest

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

const nginxWorkers = 2

// nginxTemplate keeps request bodies in memory: if the test runs as root, the workers run as nobody and cannot write to
// the temporary directory.
const nginxTemplate = `daemon off;
worker_processes %d;
error_log stderr notice;
pid nginx.pid;
events {}
http {
  client_body_buffer_size 1m;
  client_body_temp_path body;
  proxy_temp_path proxy;
  fastcgi_temp_path fastcgi;
  uwsgi_temp_path uwsgi;
  scgi_temp_path scgi;
  %s
  server {
    listen %s %s;
    %s
  }
}
`

// NginxConfig configures nginx as a reverse proxy.
type NginxConfig struct {
	Backend    string // the URL to which requests are forwarded
	Location   string // a location block in place of the one for Backend
	Cert, Key  string // paths of PEM files; TLS is used if they are set
	HTTP2      bool   // requires TLS
	AccessLog  string // the format of the access log, which goes to standard output; no log if empty
	Directives string // additional directives for the http block
}

// Nginx is a running nginx.
type Nginx struct{ *Server }

// StartNginx runs nginx on a free loopback port until the test ends.
func StartNginx(t testing.TB, cfg NginxConfig) Nginx {
	t.Helper()
	program := FindProgram(t, "nginx", "nginx")
	address, options, directives := ports.Take(t, "127.0.0.1"), "", cfg.Directives
	if cfg.Cert != "" {
		options = "ssl"
		directives += fmt.Sprintf("\nssl_certificate %q;\nssl_certificate_key %q;", cfg.Cert, cfg.Key)
	}
	if cfg.HTTP2 {
		options += " http2"
	}
	if cfg.AccessLog == "" {
		directives += "\naccess_log off;"
	} else {
		directives += fmt.Sprintf("\nlog_format custom escape=json %q;\naccess_log /dev/stdout custom;", cfg.AccessLog)
	}
	location := cmp.Or(cfg.Location, fmt.Sprintf("location / { proxy_pass %s; }", cfg.Backend))
	config := WriteConfig(t, fmt.Sprintf(nginxTemplate, nginxWorkers, directives, address, options, location))
	return Nginx{Start(t, address, program, "-p", filepath.Dir(config), "-c", config, "-e", "stderr")}
}

// Reload sends SIGHUP, as "nginx -s reload" does, and returns without waiting for the reload.
func (n Nginx) Reload() {
	if err := n.process.Signal(syscall.SIGHUP); err != nil {
		n.t.Errorf("reload nginx: %v", err)
	}
}

// CountReloads returns the number of reloads after which all the old workers have begun to shut down.
func (n Nginx) CountReloads() int {
	return strings.Count(n.Stderr(), "gracefully shutting down") / nginxWorkers
}

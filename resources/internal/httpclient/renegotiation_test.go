//go:build linux && e2e

package httpclient_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/servertest"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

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

// renegotiatingConfig extends apacheConfig. Each location needs another cipher, so that Apache renegotiates whenever
// the requests on a connection alternate between them.
const renegotiatingConfig = `LoadModule ssl_module /usr/lib/apache2/modules/mod_ssl.so
LoadModule http2_module /usr/lib/apache2/modules/mod_http2.so
Protocols %s
SSLEngine on
SSLProtocol TLSv1.2
SSLCertificateFile %s
SSLCertificateKeyFile %s
SSLCACertificateFile %s
<Location /optional>
  SSLVerifyClient optional
  SSLCipherSuite AES128+AESGCM
</Location>
<Location /required>
  SSLVerifyClient require
  SSLCipherSuite AES256+AESGCM
</Location>
`

// Apache asks for a client certificate when it has seen the path. With HTTP/2, it first answers HTTP_1_1_REQUIRED.
func TestRenegotiation(t *testing.T) {
	ca := certtest.New(t, t.TempDir())
	ca.Leaf("apache")
	ca.Leaf("client")
	for _, protocols := range []string{"http/1.1", "h2 http/1.1"} {
		var arrived atomic.Int32
		backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			n, _ := io.Copy(io.Discard, r.Body)
			arrived.Add(1)
			fmt.Fprint(w, n)
		}))
		t.Cleanup(backend.Close)
		program, address := servertest.FindProgram(t, "apache2", "apache2"), ports.Take(t, "127.0.0.1")
		config := servertest.WriteConfig(t, fmt.Sprintf(apacheConfig+renegotiatingConfig,
			address, backend.URL, protocols, ca.Cert("apache"), ca.Key("apache"), ca.Cert("ca")))
		servertest.Start(t, address, program, "-DFOREGROUND", "-d", filepath.Dir(config), "-f", config)
		for _, connection := range []string{httpclient.Fresh, httpclient.Reuse, httpclient.ExpectContinue} {
			t.Run(protocols+" "+connection, func(t *testing.T) {
				arrived.Store(0)
				if accepted := postWithRenegotiation(t, ca, address, connection); arrived.Load() != accepted {
					t.Errorf("%d requests have arrived, want %d", arrived.Load(), accepted)
				}
			})
		}
	}
}

// postWithRenegotiation posts to both locations, with and without a certificate, and counts the accepted requests.
func postWithRenegotiation(t *testing.T, ca *certtest.Authority, address, connection string) (accepted int32) {
	pools := httpclient.NewPools(&egress.Guard{AllowLoopback: true}, nil)
	defer pools.Close()
	for _, settings := range []egress.TLS{{}, {CertFile: ca.Cert("client"), KeyFile: ca.Key("client")}} {
		settings.CAFile = ca.Cert("ca")
		target := httpclient.DefaultTarget()
		request := &placeholder.Request[placeholder.Common]{URL: placeholder.URL[placeholder.Common]{Outline: "https://" + address}}
		target.Description, target.TLS, target.Connection = request, settings, connection
		client := pools.Open(&target, egress.Network{}, 0, tokens.NewCache(t.Context(), nil, cluster.Claim{}))
		for _, size := range []int{100, 100_000, 0} {
			for _, path := range []string{"/optional", "/required"} {
				fill := func(http.Header, string) (string, error) { return request.Outline() + path, nil }
				resp, err := client.Post(t.Context(), httpclient.Message{ID: "m", Fill: fill, Body: make([]byte, size)})
				if path == "/required" && settings.CertFile == "" {
					if failed, ok := errors.AsType[*httpclient.Error](err); !ok || failed.Sent || !strings.Contains(err.Error(), "tls.cert_file") {
						t.Errorf("%d bytes without a certificate: %v, want a certain failure that names tls.cert_file", size, err)
					}
					continue
				}
				if err != nil || !resp.Accepted || string(resp.Body) != strconv.Itoa(size) {
					t.Fatalf("%d bytes to %s: %+v, %v; want them accepted", size, path, resp, err)
				}
				accepted++
			}
		}
	}
	return accepted
}

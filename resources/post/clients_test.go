package post

import (
	"bufio"
	"context"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/resources"
)

// startProxy starts a proxy that responds to each CONNECT with answer and, if that is a 200, tunnels to the requested
// address.
func startProxy(t *testing.T, answer string) (url string, asked func() []string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var targets []string
	ctx, stop := context.WithCancel(context.Background())
	var joined sync.WaitGroup
	pass := func(client net.Conn) {
		defer context.AfterFunc(ctx, func() { _ = client.Close() })()
		defer client.Close()
		from := bufio.NewReader(client)
		req, err := http.ReadRequest(from)
		if err != nil {
			return
		}
		mu.Lock()
		targets = append(targets, strings.TrimSpace(req.Method+" "+req.Host+" "+req.Header.Get("Proxy-Authorization")))
		mu.Unlock()
		if _, err = io.WriteString(client, answer); err != nil || !strings.HasPrefix(answer, "HTTP/1.1 200") {
			return
		}
		server, err := net.Dial("tcp", req.Host)
		if err != nil {
			return
		}
		defer server.Close()
		joined.Go(func() {
			_, _ = io.Copy(client, server)
			_ = client.Close()
		})
		_, _ = io.Copy(server, from)
	}
	joined.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			joined.Go(func() { pass(conn) })
		}
	})
	t.Cleanup(func() {
		stop()
		_ = listener.Close()
		joined.Wait()
	})
	return "http://" + listener.Addr().String(), func() []string {
		mu.Lock()
		defer mu.Unlock()
		return targets
	}
}

// The proxy tunnels to the target's host, and TLS is negotiated with that host through the tunnel.
func TestProxy(t *testing.T) {
	through, asked := startProxy(t, "HTTP/1.1 200 Connection established\r\n\r\n")
	s := serve(t, respondOK)
	secure := httptest.NewUnstartedServer(http.HandlerFunc(respondOK))
	secure.EnableHTTP2 = true
	secure.StartTLS()
	defer secure.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, url := range []string{s.URL, secure.URL} {
		a, err := open(t, url, `, "tls": {"ca_file": "`+ca+`"}`, resources.Network{Proxy: through}).postHello(t.Context())
		if err != nil || a.Status != http.StatusOK {
			t.Errorf("%s: %v, %v", url, a, err)
		}
	}
	host := func(url string) string { _, h, _ := strings.Cut(url, "//"); return h }
	if got := strings.Join(asked(), ", "); got != "CONNECT "+host(s.URL)+", CONNECT "+host(secure.URL) {
		t.Errorf("asked for %s", got)
	}
}

// The proxy receives the proxy credentials, and the server behind it does not.
func TestProxyAuthentication(t *testing.T) {
	through, asked := startProxy(t, "HTTP/1.1 200 Connection established\r\n\r\n")
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if len(r.Header["Authorization"])+len(r.Header["Proxy-Authorization"]) > 0 {
			t.Errorf("the server was sent %v", r.Header)
		}
		respondOK(w, r)
	})
	n := resources.Network{Proxy: strings.Replace(through, "//", "//drm%40x@", 1), ProxyPassword: resources.Literal("hush")}
	if err := n.Check(); err != nil {
		t.Fatal(err)
	}
	if a, err := open(t, s.URL, "", n).postHello(t.Context()); err != nil || a.Status != http.StatusOK {
		t.Errorf("%v, %v", a, err)
	}
	if got := asked(); len(got) != 1 || !strings.HasSuffix(got[0], " Basic ZHJtQHg6aHVzaA==") { // drm@x:hush
		t.Errorf("asked by %s", got)
	}
}

// A request whose tunnel fails counts as not sent, and the guard checks the proxy's address like any other.
func TestProxyTrouble(t *testing.T) {
	s := serve(t, respondOK)
	for answer, want := range map[string]string{
		"HTTP/1.1 407 Who are you\r\nContent-Length: 0\r\n\r\n": "check the user in network.proxy, and proxy_password",
		"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n":   "tunnel through network.proxy: status 403 Forbidden",
		"HTTP/1.1 200 OK\r\n\r\nHTTP/1.1 200 OK\r\n\r\n":        "unexpected data after the response",
		"SSH-2.0-OpenSSH_9.2\r\n":                               "tunnel through network.proxy: malformed HTTP",
		"HTTP/1.1 403 " + strings.Repeat("x", 1<<20):            "tunnel through network.proxy: ",
	} {
		through, _ := startProxy(t, answer)
		_, err := open(t, s.URL, "", resources.Network{Proxy: through}).postHello(t.Context())
		var failed *Error
		if !errors.As(err, &failed) || failed.Sent || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: %v", answer, err)
		}
	}
	through, asked := startProxy(t, "")
	clients := NewClients(nil)
	defer clients.Close()
	_, err := clients.Open(decodeTarget(t, s.URL, ""), resources.Network{Proxy: through}, 0).postHello(t.Context())
	if !resources.IsBlocked(err) || len(asked()) > 0 || len(s.requests) > 0 {
		t.Errorf("%v", err)
	}
}

// Posters with equal settings share connections; those with others do not.
func TestPools(t *testing.T) {
	clients := NewClients(nil)
	to := decodeTarget(t, "http://x.example", "")
	other := *to
	other.TLS.ServerName = "y.example"
	pool := func(to *Target, n resources.Network) *pool { return clients.Open(to, n, 1).pool }
	same := pool(to, resources.Network{Ports: []int{80}}) == pool(decodeTarget(t, "http://y.example", ""), resources.Network{Ports: []int{80}})
	differ := pool(to, resources.Network{}) != pool(&other, resources.Network{}) &&
		pool(to, resources.Network{ProxyPassword: resources.Literal("a")}) != pool(to, resources.Network{ProxyPassword: resources.Literal("b")})
	if !same || !differ {
		t.Errorf("same %v, differ %v", same, differ)
	}
}

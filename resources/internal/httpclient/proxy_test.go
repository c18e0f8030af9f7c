package httpclient

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// proxy is an HTTP proxy that connects only to loopback addresses.
type proxy struct {
	network egress.Network // with the proxy's credentials
	mu      sync.Mutex
	asked   []string // the method and target of each request
}

// The raw responses of a proxy. With passOn, it forwards the request without adding Via.
const (
	passOn      = "pass on"
	established = "HTTP/1.1 200 Connection established\r\n\r\n"
)

func formatResponse(status int, headers ...string) string {
	return fmt.Sprintf("HTTP/1.1 %d X\r\n%s\r\n\r\n", status, strings.Join(append(headers, "Content-Length: 0", "Connection: close"), "\r\n"))
}

// startProxy starts a proxy that responds to CONNECT with toConnect, and to other requests with toOthers.
func startProxy(t *testing.T, toConnect, toOthers string) *proxy {
	t.Helper()
	p := &proxy{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		p.asked = append(p.asked, r.Method+" "+r.RequestURI)
		p.mu.Unlock()
		if got := r.Header.Get("Proxy-Authorization"); got != "Basic ZHJtQHg6aHVzaA==" { // drm@x:hush
			t.Errorf("the proxy got the credentials %q", got)
		}
		response := toOthers
		if r.Method == http.MethodConnect {
			response = toConnect
		}
		if (response == passOn || response == established) && !strings.HasPrefix(r.Host, "127.0.0.1:") {
			response = formatResponse(http.StatusBadGateway)
		}
		if response == passOn {
			(&httputil.ReverseProxy{Rewrite: func(*httputil.ProxyRequest) {}, Transport: &http.Transport{DisableKeepAlives: true}}).ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer client.Close()
		if _, _ = io.WriteString(client, response); response == established {
			relayTunnel(client, r.Host)
		}
	}))
	t.Cleanup(s.Close)
	p.network = egress.Network{Proxy: strings.Replace(s.URL, "//", "//drm%40x@", 1), ProxyPassword: specs.Literal("hush")}
	return p
}

func relayTunnel(client net.Conn, addr string) {
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		_, _ = io.Copy(client, server)
		_ = client.Close()
	}()
	_, _ = io.Copy(server, client)
}

// listRequests returns the requests that the proxy has got.
func (p *proxy) listRequests() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.asked, ", ")
}

func checkNoProxyCredentials(t *testing.T, r *http.Request) {
	if r.Header["Proxy-Authorization"] != nil {
		t.Errorf("the server got the proxy's credentials: %v", r.Header)
	}
}

// An http URL is forwarded and an https URL is tunneled, also after a redirect, and only the proxy gets its credentials.
func TestProxy(t *testing.T) {
	secure := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { checkNoProxyCredentials(t, r) }))
	secure.EnableHTTP2 = true
	secure.StartTLS()
	t.Cleanup(secure.Close)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, secure.URL, http.StatusFound) })
	through := startProxy(t, established, passOn)
	c := open(t, s.URL, `, "tls": {"insecure_skip_verify": true}`, through.network)
	resp, err := c.Fetch(t.Context(), Request{Method: http.MethodGet, URL: s.URL + "/a%2Fb?c=d", Redirects: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if got, want := through.listRequests(), "GET "+s.URL+"/a%2Fb?c=d, CONNECT "+httpx.HostOf(secure.URL); got != want || resp.Status != http.StatusOK {
		t.Errorf("status %d, and the proxy got %s; want 200 and %s", resp.Status, got, want)
	}
}

func TestAbsoluteForm(t *testing.T) {
	for to, want := range map[string]string{
		"HTTP://x.invalid":          "http://x.invalid/",
		"http://bücher.invalid//ä?": "http://xn--bcher-kva.invalid//%C3%A4?",
		"http://[::1]:81?a":         "http://[::1]:81/?a",
	} {
		through := startProxy(t, "", formatResponse(http.StatusOK))
		if _, err := open(t, to, "", through.network).postHello(t.Context()); err != nil || through.listRequests() != "POST "+want {
			t.Errorf("%s: the proxy got %s, %v; want %s", to, through.listRequests(), err, want)
		}
	}
}

// A message that a proxy might repeat goes through a tunnel, even to a server to which the proxy has forwarded. A
// proxy that denies the tunnel is asked only once.
func TestMessageWithoutABodyPrefersATunnel(t *testing.T) {
	for toConnect, want := range map[string]int{established: 0, formatResponse(http.StatusForbidden): 2} {
		through := startProxy(t, toConnect, formatResponse(http.StatusOK))
		c := open(t, serve(t, respondOK).URL, "", through.network)
		c.target.Method = http.MethodPut
		for _, body := range []string{"hello", "", ""} {
			if resp, err := c.Post(t.Context(), Message{Body: []byte(body)}); err != nil || !resp.Accepted {
				t.Fatalf("got %+v, %v; want the message accepted", resp, err)
			}
		}
		if got := through.listRequests(); strings.Count(got, "PUT") != 1+want || want > 0 && strings.Count(got, "CONNECT") != 1 {
			t.Errorf("the proxy got %s; want %d messages without a body forwarded, after at most one denied tunnel", got, want)
		}
	}
}

// A refusal through a proxy that omits Via is the server's answer. The server gets the message once, and the proxy is
// asked for no tunnel.
func TestRefusedRequestIsNotRepeatedInATunnel(t *testing.T) {
	for _, status := range []int{400, 403, 404, 405, 501} {
		for _, once := range []bool{false, true} {
			s := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
			through := startProxy(t, established, passOn)
			resp, err := open(t, s.URL, "", through.network).Post(t.Context(), Message{Body: []byte("hello"), Once: once})
			if got, want := through.listRequests(), "POST "+s.URL+"/"; err != nil || resp.Status != status || got != want {
				t.Errorf("once %t: got %+v, %v, and the proxy %s; want %d and %s", once, resp, err, got, status, want)
			}
		}
	}
}

// A proxy's own response is no answer of the server, and no verdict on a token request.
func TestProxyErrors(t *testing.T) {
	squid := func(status int, name string) string {
		return formatResponse(status, "Via: 1.1 squid", "X-Squid-Error: "+name+" 0")
	}
	for _, test := range []struct {
		response, want string // want is empty if the response counts as the server's
		sent           bool
	}{
		{formatResponse(407), "status 407 Proxy Authentication Required; check the user in network.proxy", false},
		{squid(403, "ERR_ACCESS_DENIED"), "forward through network.proxy: ERR_ACCESS_DENIED: status 403 Forbidden; allow", false},
		{squid(503, "ERR_CONNECT_FAIL"), "ERR_CONNECT_FAIL", false},
		{squid(503, "ERR_DNS_FAIL"), "ERR_DNS_FAIL", false},
		{squid(502, "ERR_ZERO_SIZE_OBJECT"), "ERR_ZERO_SIZE_OBJECT", true},
		{squid(403, "ERR_TOO_BIG"), "ERR_TOO_BIG", true},
		{squid(413, "ERR_TOO_BIG"), "", false},
		{formatResponse(403, "Via: 1.1 squid"), "", false},
		{formatResponse(403), "", false},
		{formatResponse(400), "", false},
	} {
		c := open(t, "http://x.invalid", "", startProxy(t, formatResponse(403), test.response).network)
		_, err := c.postHello(t.Context())
		failed, _ := errors.AsType[*Error](err)
		if (failed == nil) != (test.want == "") || failed != nil && (failed.Sent != test.sent || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%q: got %#v (%[2]v); want %q, sent %t", test.response, err, test.want, test.sent)
		}
		if _, err := (&oauth2{TokenURL: "http://x.invalid"}).requestToken(t.Context(), c, "secret"); test.want != "" && tokens.IsRejection(err) {
			t.Errorf("%q counts as a rejected token request: %v", test.response, err)
		}
	}
}

// A request whose tunnel fails counts as not sent.
func TestTunnelErrors(t *testing.T) {
	for response, want := range map[string]string{
		formatResponse(407):                          "check the user in network.proxy, and proxy_password",
		formatResponse(403):                          "tunnel through network.proxy: status 403 Forbidden",
		established + established:                    "unexpected data after the response",
		"SSH-2.0-OpenSSH_9.2\r\n":                    "tunnel through network.proxy: malformed HTTP",
		"HTTP/1.1 403 " + strings.Repeat("x", 1<<20): "tunnel through network.proxy: ",
	} {
		_, err := open(t, "https://x.invalid", "", startProxy(t, response, "").network).postHello(t.Context())
		if failed, ok := errors.AsType[*Error](err); !ok || failed.Sent || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %v; want %q, not sent", response, err, want)
		}
	}
}

// The guard judges the proxy's address like any other, and a server's address if no flag allows it. The proxy only
// records requests.
func TestGuardWithProxy(t *testing.T) {
	for _, scheme := range []string{"http://", "https://"} {
		for _, test := range []struct {
			host                   string
			allowLoopback, blocked bool
		}{
			{"x.invalid", false, true},
			{"169.254.169.254", true, true},
			{"[::ffff:169.254.169.254]", true, true},
			{"127.0.0.1:2", true, true},
			{"10.0.0.1", true, false},
		} {
			through := startProxy(t, formatResponse(502), formatResponse(502))
			store := func() []netip.AddrPort { return []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:2")} }
			pools := NewPools(&egress.Guard{AllowLoopback: test.allowLoopback, Store: store}, nil)
			_, err := pools.Open(decodeTarget(t, scheme+test.host, ""), through.network, 0, newCache(t.Context(), t)).postHello(t.Context())
			pools.Close()
			if asked := through.listRequests(); egress.IsBlocked(err) != test.blocked || (asked == "") != test.blocked {
				t.Errorf("%s%s: got %v, and the proxy %q; want blocked %t", scheme, test.host, err, asked, test.blocked)
			}
		}
	}
}

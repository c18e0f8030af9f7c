package server

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/control"
)

// withEnds returns r as net/http passes it on from a connection between the two addresses.
func withEnds(r *http.Request, from string, to net.Addr) *http.Request {
	r.RemoteAddr = from
	return r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, to))
}

// newLocalRequest returns a request of a loopback client.
func newLocalRequest(ctx context.Context, method, url string, body io.Reader) *http.Request {
	return withEnds(httptest.NewRequestWithContext(ctx, method, url, body), "127.0.0.1:50000", tcpAddr("127.0.0.1:7376"))
}

func tcpAddr(text string) net.Addr { return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(text)) }

func TestWithoutAccessControlOnlyLocalClientsAreServed(t *testing.T) {
	for _, c := range []struct {
		name, from string
		to         net.Addr
		options    AccessOptions
		isServed   bool
	}{
		{"loopback", "127.0.0.1:50000", tcpAddr("127.0.0.1:7376"), AccessOptions{}, true},
		{"IPv6 loopback", "[::1]:50000", tcpAddr("[::1]:7376"), AccessOptions{}, true},
		{"IPv4 loopback on an IPv6 socket", "[::ffff:127.0.0.1]:50000", tcpAddr("[::ffff:127.0.0.1]:7376"), AccessOptions{}, true},
		{"a Unix socket", "@", &net.UnixAddr{Net: "unix", Name: "/run/drm.sock"}, AccessOptions{}, true},
		{"another machine", "10.0.0.2:50000", tcpAddr("10.0.0.1:7376"), AccessOptions{}, false},
		{"another machine, read-only", "10.0.0.2:50000", tcpAddr("10.0.0.1:7376"), AccessOptions{ReadOnly: true}, false},
		{"a mesh's proxy", "127.0.0.6:50000", tcpAddr("10.0.0.1:7376"), AccessOptions{}, false},
		{"a client that is routed to loopback", "10.0.0.2:50000", tcpAddr("127.0.0.1:7376"), AccessOptions{}, false},
		{"an adapter that names no connection", "127.0.0.1:50000", nil, AccessOptions{}, false},
		{"a client that the program has authenticated", "10.0.0.2:50000", tcpAddr("10.0.0.1:7376"), AccessOptions{Delegated: true}, true},
	} {
		access, err := OpenAccess(c.options)
		if err != nil {
			t.Fatal(err)
		}
		s := newServer(Options{Access: access, Control: control.New(control.Config{}), Metrics: http.NotFoundHandler(), Dev: true})
		for _, route := range s.routes() {
			isPublic := !strings.HasPrefix(route.path, "/v1/") && route.path != "/{$}"
			want := isPublic || c.isServed && route.permission != permPut && route.permission != permToken
			served, answer := false, httptest.NewRecorder()
			route.serve = func(http.ResponseWriter, *http.Request) { served = true }
			r := withEnds(httptest.NewRequest(route.method, "/", nil), c.from, c.to)
			r.Header.Set("X-Forwarded-For", "127.0.0.1")
			r.Header.Set(forwardedByHeader, "b")
			s.withAuthorization(route)(answer, r)
			if served != want || !served && (answer.Code != http.StatusForbidden || !strings.Contains(answer.Body.String(), "--access-file")) {
				t.Errorf("%s: %s %s was served: %t, want %t; response: %d %s", c.name, route.method, route.path, served, want, answer.Code, answer.Body)
			}
		}
	}
}

func TestOnlyTheValidLinesOfTheAccessFileCount(t *testing.T) {
	const shop, prometheus = "shop read " + publishToken + "\n", "prometheus read " + readToken + "\n"
	path := replaceFile(t, filepath.Join(t.TempDir(), "access"), shop+prometheus)
	g := startSecuredNode(t, "a", AccessOptions{RightsFile: path})
	expect := func(when string, shopStatus, prometheusStatus int, problem string) {
		t.Helper()
		for token, want := range map[string]int{publishToken: shopStatus, readToken: prometheusStatus, "": 401} {
			if status, body := g.request(t, nil, "GET", "/v1/cluster", "Authorization", "Bearer "+token); status != want {
				t.Errorf("%s: the token %q gets %d %s, want %d", when, token, status, body, want)
			}
		}
		warnings := strings.Join(g.access.Warnings(tcpAddr(g.addr)), "\n")
		if !strings.Contains(warnings, problem) || (warnings == "") != (problem == "") || !strings.Contains(g.log.String(), problem) {
			t.Errorf("%s: want %q in the warnings and the log; got %q and\n%s", when, problem, warnings, g.log)
		}
	}
	expect("at first", 200, 200, "")
	replaceFile(t, path, `shop read "a-new-token-in-quotes"`+"\n"+prometheus)
	expect("after a typo in the line of shop", 401, 200, "line 1: its token is in quotes")
	replaceFile(t, path, shop+prometheus)
	expect("after the repair", 200, 200, "")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	expect("without the file", 401, 401, "no such file")
	expect("still without the file", 401, 401, "no such file")
	if n := strings.Count(g.log.String(), "no such file"); n != 1 {
		t.Errorf("the missing file was logged %d times, want once", n)
	}
	replaceFile(t, path, prometheus)
	expect("with a new file", 401, 200, "")
}

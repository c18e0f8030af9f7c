package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// serveForTest serves handler until the test ends, and returns the address.
func serveForTest(t *testing.T, handler http.Handler) (address string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	stop, done := startServing(t, func(ctx context.Context) error { return Serve(ctx, ln, handler) })
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	return ln.Addr().String()
}

func startServing(t *testing.T, serve func(context.Context) error) (stop func(), done <-chan error) {
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- serve(ctx) }()
	return cancel, result
}

// A request in progress at shutdown gets its response. Then Serve returns and the listener is closed.
func TestServeFinishesRequests(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	inside, leave := make(chan struct{}), make(chan struct{})
	stop, done := startServing(t, func(ctx context.Context) error {
		return Serve(ctx, ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			close(inside)
			<-leave
			io.WriteString(w, "finished") //nolint:errcheck // the client looks
		}))
	})
	answered := make(chan string, 1)
	go func() { answered <- fetch("http://" + ln.Addr().String()) }()
	<-inside
	stop()
	waitClosed(t, ln.Addr().String())
	select {
	case err := <-done:
		t.Fatalf("Serve has returned %v with a request under way", err)
	default:
	}
	close(leave)
	if body := <-answered; body != "finished" {
		t.Errorf("the request under way got %q", body)
	}
	if err := <-done; err != nil {
		t.Errorf("Serve: %v", err)
	}
}

// An endless request is aborted, so that the process can exit.
func TestServeCutsRequests(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	inside := make(chan struct{})
	stop, done := startServing(t, func(ctx context.Context) error {
		return Serve(ctx, ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			close(inside)
			<-r.Context().Done()
		}))
	})
	answered := make(chan string, 1)
	go func() { answered <- fetch("http://" + ln.Addr().String()) }()
	<-inside
	began := time.Now()
	stop()
	if err := <-done; err != nil {
		t.Errorf("Serve: %v", err)
	}
	if took := time.Since(began); took < closeTimeout {
		t.Errorf("Serve took %s to end, want %s at least", took, closeTimeout)
	}
	<-answered
}

func TestServeReportsABrokenListener(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln.Close()
	if err := Serve(t.Context(), ln, http.NotFoundHandler()); err == nil || !strings.Contains(err.Error(), "serve http on 127.0.0.1:") {
		t.Errorf("Serve on a closed listener: %v", err)
	}
}

// waitClosed returns once nothing listens at the address any more.
func waitClosed(t *testing.T, address string) {
	t.Helper()
	wait.Until(t, "nothing listens at "+address, func() bool {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
		}
		return err != nil
	})
}

// fetch returns the body at url, or the error as text.
func fetch(url string) string {
	answer, err := http.Get(url) //nolint:noctx // ends with the server
	if err != nil {
		return err.Error()
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

// Profiles are served only on loopback, and not under other host names.
func TestDebug(t *testing.T) {
	for _, addr := range []string{":0", "0.0.0.0:0", "[::]:0", "6060", "127.0.0.1:notaport"} {
		// otherwise the test would hang if the address is accepted
		ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
		err := Debug(ctx, addr)
		cancel()
		if err == nil || !strings.Contains(err.Error(), "listen for debugging") {
			t.Errorf("Debug(%q): %v", addr, err)
		}
	}
	ln, err := listenLoopback(t.Context(), "localhost:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := Debug(t.Context(), ln.Addr().String()); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("Debug on a port in use: %v", err)
	}
	stop, done := startServing(t, func(ctx context.Context) error { return serve(ctx, ln, debugHandler(), 0) })
	base := "http://" + ln.Addr().String()
	if body := fetch(base + "/debug/pprof/goroutine?debug=1"); !strings.Contains(body, "goroutine profile:") {
		t.Errorf("goroutines: %s", body)
	}
	request, err := http.NewRequestWithContext(t.Context(), "GET", base+"/debug/pprof/heap", nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Host = "evil.example"
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	answer.Body.Close()
	if answer.StatusCode != http.StatusMisdirectedRequest {
		t.Errorf("under another name: %s", answer.Status)
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// Only the node's own host names are served.
func TestHosts(t *testing.T) {
	for host, allowed := range map[string]bool{
		"localhost":                    true,
		"LOCALHOST:7376":               true,
		"a.localhost":                  true,
		"127.0.0.1:7376":               true,
		"127.9.9.9":                    true,
		"[::1]:7376":                   true,
		"[::1]":                        true,
		"10.0.3.4:7376":                true, // behind a published port the address is not this machine's
		"node-a":                       true,
		"drm.example.com":              true,
		"drm.example.com.:80":          true,
		"drm-0.drm.svc.cluster.local":  true,
		"evil.example":                 false,
		"evil.example:7376":            false,
		"localhost.evil.example":       false,
		"127.0.0.1.nip.io":             false,
		"drm.example.com.evil.example": false,
		".svc.cluster.local":           false,
		"evilsvc.cluster.local":        false,
		"0x7f000001":                   false,
	} {
		for _, path := range []string{"/", "/metrics", "/healthz", "/v1/cluster", "/nowhere"} {
			answer, body := newNode().request(t, "GET", path, "Host", host)
			if refused := answer.StatusCode == http.StatusMisdirectedRequest; refused == allowed {
				t.Errorf("Host %s, %s: %s", host, path, answer.Status)
			}
			if !allowed && !strings.Contains(body, "--allow-host "+hostName(host)) {
				t.Errorf("Host %s: %s", host, body)
			}
		}
	}
}

// A health checker that uses HTTP/1.0 sends no Host header.
func TestNoHost(t *testing.T) {
	server := httptest.NewServer(newNode().handler())
	defer server.Close()
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET /healthz HTTP/1.0\r\n\r\n")
	if status, err := bufio.NewReader(conn).ReadString('\n'); err != nil || !strings.Contains(status, " 200 ") {
		t.Errorf("%q, %v", status, err)
	}
}

// A page of another origin can't write.
func TestCrossOrigin(t *testing.T) {
	for _, header := range [][]string{{"Sec-Fetch-Site", "cross-site"}, {"Origin", "https://evil.example"}} {
		answer, body := newNode().request(t, "POST", "/v1/resources/websocket/a", header...)
		if answer.StatusCode != http.StatusForbidden || !strings.Contains(body, `"error"`) {
			t.Errorf("%v: %s %s", header, answer.Status, body)
		}
	}
}

// Every response, including errors, has the security headers.
func TestSecurityHeaders(t *testing.T) {
	for _, path := range []string{"/", "/metrics", "/readyz", "/v1/cluster", "/v1/resources/websocket/nope", "/nowhere"} {
		answer, _ := newNode().request(t, "GET", path)
		for header, want := range map[string]string{
			"Cache-Control":                "no-store",
			"X-Content-Type-Options":       "nosniff",
			"Content-Security-Policy":      "default-src 'none'; frame-ancestors 'none'",
			"Cross-Origin-Resource-Policy": "same-origin",
			"Referrer-Policy":              "no-referrer",
			"Access-Control-Allow-Origin":  "",
		} {
			if got := answer.Header.Get(header); got != want {
				t.Errorf("%s: %s is %q, want %q", path, header, got, want)
			}
		}
	}
}

// Headers beyond 16 KiB (plus net/http's allowance) are rejected, so that a client can't exhaust the node's memory.
func TestHugeHeader(t *testing.T) {
	address := serveForTest(t, newNode().handler())
	request, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+address+"/healthz", nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("X-Long", strings.Repeat("x", 32<<10))
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if _, err := io.Copy(io.Discard, answer.Body); err != nil || answer.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("%s, %v", answer.Status, err)
	}
}

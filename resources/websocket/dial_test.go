package websocket

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/metrics"
)

// serveHTTP starts a plain HTTP server with handler f and returns its URL.
func serveHTTP(t *testing.T, f http.HandlerFunc) string {
	t.Helper()
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)
	return server.URL
}

// allowLocalHTTP returns the spec field that allows http:// requests to a local test server.
func allowLocalHTTP(to string) string {
	return `"network": {"allow_http": true, "ports": [` + portOf(to) + `]}`
}

// The URL is requested for each connection, with credentials, and never appears in the status.
func TestURLFrom(t *testing.T) {
	t.Parallel()
	tickets := make(chan string, 10)
	url := serveWebsocket(t, func(_ *websocket.Conn, r *http.Request) {
		if c, err := r.Cookie("session"); err != nil || c.Value != r.URL.Query().Get("ticket") {
			t.Errorf("connected with the cookie %v, %v", c, err)
		}
		tickets <- r.URL.Query().Get("ticket")
	})
	var asked atomic.Int32
	from := serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Header.Get("Authorization") != "Bearer hush" || string(body) != `{"app":"drm","key":"k1"}` || r.Method != http.MethodPost {
			t.Errorf("asked by %s with %v and %s", r.Method, r.Header, body)
		}
		n := asked.Add(1)
		http.SetCookie(w, &http.Cookie{Name: "session", Value: fmt.Sprint(n), Path: "/"})
		http.SetCookie(w, &http.Cookie{Name: "elsewhere", Value: "x", Path: "/admin"})
		fmt.Fprintf(w, `{"ok": true, "url": "%s&ticket=%d"}`, url, n)
	})
	h := launch(t, setup{fields: `{"url_from": {"url": "` + from + `", "auth": {"type": "bearer", "token": "hush"},
		"body": {"app": "drm", "key": "${secret:key}"}, "extract": "data.url"}, "secrets": {"key": "k1"},
		"reconnect": {"initial": "100ms"}, "network": {"allow_http": true, "ports": [` + portOf(from) + `, ` + portOf(url) + `]}}`})
	for i := range 3 {
		if got := receive(t, tickets, "not connected"); got != fmt.Sprint(i+1) {
			t.Errorf("connection %d has ticket %s", i+1, got)
		}
	}
	if c := h.awaitState(control.StateBackingOff); strings.Contains(c.Err.Error(), "ticket") {
		t.Errorf("the url is shown: %v", c.Err)
	}
}

func portOf(url string) string {
	url = url[strings.Index(url, "://")+3:]
	host, _, _ := strings.Cut(url, "/")
	return host[strings.LastIndex(host, ":")+1:]
}

// A url_from response without a usable URL is reported, and retried like a refused connection.
func TestURLFromAnswers(t *testing.T) {
	for name, test := range map[string]struct {
		status                  int
		answer, state, wantText string
	}{
		"unauthorized": {401, `{"url": "ws://127.0.0.1:1/"}`, control.StateAuthFailed, "request url_from: the server responded 401"},
		"throttled":    {429, ``, control.StateBackingOff, "429"},
		"an error":     {200, `{"ok": false, "error": "invalid"}`, control.StateBackingOff, "extract found no string"},
		"no JSON":      {200, `<html>`, control.StateBackingOff, "request url_from: extract: "},
		"no websocket": {200, `{"url": "https://x.example/secret"}`, control.StateBackingOff, `has the scheme "https"`},
		"large":        {200, strings.Repeat("x", maxResponseSize+1), control.StateBackingOff, "more than 65536 bytes"},
		"forbidden":    {200, `{"url": "ws://127.0.0.1:7/"}`, control.StateBackingOff, "network.ports"},
	} {
		t.Run(name, func(t *testing.T) {
			from := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(test.status)
				_, _ = io.WriteString(w, test.answer)
			})
			h := launch(t, setup{fields: `{"url_from": {"url": "` + from + `", "extract": "data.url"}, ` + allowLocalHTTP(from) + `}`})
			c := h.awaitState(test.state)
			if c.Err == nil || !strings.Contains(c.Err.Error(), test.wantText) || strings.Contains(c.Err.Error(), "secret") {
				t.Errorf("error is %v, want %s", c.Err, test.wantText)
			}
		})
	}
}

// A secret that is rotated while connected applies from the next connection.
func TestRotatedSecret(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	write := func(token string) {
		if err := os.WriteFile(file, []byte(token+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("old")
	got := make(chan string, 10)
	next := make(chan struct{})
	url := serveWebsocket(t, func(_ *websocket.Conn, r *http.Request) {
		got <- r.Header.Get("Authorization")
		<-next
	})
	start(t, url, `, "reconnect": {"initial": "100ms"}, "auth": {"type": "bearer", "token": {"from_file": "`+file+`"}}`)
	for _, want := range []string{"Bearer old", "Bearer new"} {
		if authorization := receive(t, got, "not connected"); authorization != want {
			t.Errorf("connected with %s, want %s", authorization, want)
		}
		write("new")
		next <- struct{}{}
	}
	close(next)
}

// A token is cached until the server refuses it, and is then renewed promptly. Many servers can respond only with 403
// before accepting a WebSocket.
func TestTokenRefresh(t *testing.T) {
	long.SkipUnlessLong(t)
	for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			t.Parallel()
			var issued atomic.Int32
			tokens := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprintf(w, `{"access_token": "t%d", "token_type": "Bearer", "expires_in": 3600}`, issued.Add(1))
			})
			got := make(chan string, 10)
			var refused atomic.Bool
			ok := upgradeHandler(t, func(*websocket.Conn, *http.Request) {})
			url := serve(t, func(w http.ResponseWriter, r *http.Request) {
				token := r.Header.Get("Authorization")
				if token == "Bearer t1" && refused.Load() {
					w.WriteHeader(status)
					return
				}
				refused.Store(true)
				got <- token
				ok(w, r)
			})
			h := start(t, url, `, "reconnect": {"initial": "100ms"}, "network": {"allow_http": true, "ports": [`+portOf(tokens)+`, `+portOf(url)+`]},
				"auth": {"type": "oauth2_client_credentials", "token_url": "`+tokens+`", "client_id": "drm", "client_secret": "hush"}`)
			for _, want := range []string{"Bearer t1", "Bearer t2", "Bearer t2"} {
				if token := receive(t, got, "not connected"); token != want {
					t.Errorf("connected with %s, want %s", token, want)
				}
			}
			if status == http.StatusForbidden { // a first 401 is not reported
				h.awaitState(control.StateBackingOff) // the first connection has ended
				h.awaitError(control.StateBackingOff, "403")
			}
		})
	}
}

// With a proxy, only the proxy is dialed, and it is given the server's host name.
func TestThroughAProxy(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `"through"`)
		_ = readUntilClosed(conn)
	})
	target := strings.TrimSuffix(strings.TrimPrefix(url, "ws://"), "/feed?token=hush")
	asked := make(chan string, 10)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		client, err := listener.Accept()
		if err != nil {
			return
		}
		defer client.Close()
		from := bufio.NewReader(client)
		request, err := http.ReadRequest(from)
		if err != nil {
			t.Error(err)
			return
		}
		asked <- request.Method + " " + request.Host
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		server, err := net.Dial("tcp", target)
		if err != nil {
			t.Error(err)
			return
		}
		back := make(chan struct{})
		go func() {
			defer close(back)
			_, _ = io.Copy(client, server)
			_ = client.Close()
		}()
		_, _ = io.Copy(server, from)
		_ = server.Close()
		<-back
	}()
	t.Cleanup(func() { _ = listener.Close(); <-done })
	h := start(t, "ws://feed.example/x", `, "network": {"proxy": "http://`+listener.Addr().String()+`"}`)
	if got := receive(t, asked, "the proxy was not asked"); got != "CONNECT feed.example:80" {
		t.Errorf("the proxy was asked to %s", got)
	}
	if e := h.nextEvent(); e["data"] != "through" {
		t.Errorf("received %v", e)
	}
	h.awaitState(control.StateConnected)
}

// The server supplies the resume URL, so it is subject to the spec's restrictions. After a failure there, the primary
// URL is tried.
func TestResumeURL(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ elsewhere, trouble string }{
		"nobody there": {"ws://127.0.0.1:1/", "connection refused"},
		"no websocket": {"https://x.example/", `resume.url: the url from the server has the scheme "https"`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStateFixture(t)
			dials := make(chan struct{}, 10)
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
				dials <- struct{}{}
				writeTexts(conn, `{"url":"`+test.elsewhere+`"}`)
				_ = readJSON(t, conn)
			})
			h := launch(t, setup{
				url: url, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}),
				fields: `, "reconnect": {"initial": "100ms"}, "subscribe": ["{}"], "resume": {"capture": {"url": "data.url"}, "url": "${resume.url}"}`,
			})
			receive(t, dials, "not connected")
			h.awaitError(control.StateBackingOff, "closed")
			h.awaitError(control.StateBackingOff, test.trouble)
			receive(t, dials, "not connected again")
		})
	}
}

// A resume URL gets no credentials unless it has the origin at which the session began.
func TestResumeURLGetsNoCredentials(t *testing.T) {
	t.Parallel()
	seen := make(chan string, 10)
	header := func(where string, r *http.Request) {
		seen <- fmt.Sprint(where, r.Header["Authorization"], r.Header["X-Key"], r.Header["Drm-Fence"] != nil)
	}
	other := serveWebsocket(t, func(conn *websocket.Conn, r *http.Request) {
		header("other", r)
		_ = readUntilClosed(conn)
	})
	for _, test := range []struct{ to, want string }{{other, "other[] [] true"}, {"", "own[Bearer hush] [k] true"}} {
		s := newStateFixture(t)
		var dials atomic.Int32
		url := serveWebsocket(t, func(conn *websocket.Conn, r *http.Request) {
			header("own", r)
			if dials.Add(1) > 1 {
				_ = readUntilClosed(conn)
				return
			}
			to := test.to
			if to == "" {
				to = "ws://" + r.Host + "/resume"
			}
			writeTexts(conn, fmt.Sprintf(`{"url":%q}`, to))
		})
		launch(t, setup{
			url: url, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}),
			fields: `, "auth": {"type": "bearer", "token": "hush"}, "headers": {"X-Key": "k"}, "reconnect": {"initial": "100ms"},
				"resume": {"capture": {"url": "data.url"}, "url": "${resume.url}"}`,
		})
		for _, want := range []string{"own[Bearer hush] [k] true", test.want} {
			if got := receive(t, seen, "not connected"); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	}
}

// The origin returned by url_from gets the credentials when a session is resumed there, on this node and the next. No
// other origin does, not even that of url_from itself.
func TestResumeAfterURLFrom(t *testing.T) {
	t.Parallel()
	for _, elsewhere := range []bool{false, true} {
		t.Run(fmt.Sprint("elsewhere ", elsewhere), func(t *testing.T) {
			s := newStateFixture(t)
			seen := make(chan string, 10)
			hangUp := make(chan struct{}, 10)
			defer close(hangUp) // also for the connection that follows a refused resume
			var api, url, to string
			url = serveWebsocket(t, func(conn *websocket.Conn, r *http.Request) {
				seen <- r.URL.Path + r.Header.Get("X-Key")
				writeTexts(conn, fmt.Sprintf(`{"url":%q}`, to))
				<-hangUp
			})
			api = serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/resume" {
					seen <- r.URL.Path + r.Header.Get("X-Key")
				}
				fmt.Fprintf(w, `{"url":%q}`, url)
			})
			to = strings.Replace(url, "/feed", "/resume", 1)
			if elsewhere {
				to = strings.Replace(api, "http", "ws", 1) + "/resume"
			}
			fields := `{"url_from": {"url": "` + api + `", "extract": "data.url"}, "headers": {"X-Key": "k"}, "reconnect": {"initial": "100ms"},
				"network": {"allow_http": true, "ports": [` + portOf(api) + `, ` + portOf(url) + `]}, "resume": {"capture": {"url": "data.url"}, "url": "${resume.url}"}}`
			expect := func(want string) {
				t.Helper()
				if got := receive(t, seen, "not connected"); got != want {
					t.Errorf("connected to %s, want %s", got, want)
				}
			}
			first := launch(t, setup{fields: fields, batcher: s.batcher, claim: s.claim("n1", "", time.Time{})})
			expect("/feedk")
			_ = first.nextEvent()
			if hangUp <- struct{}{}; elsewhere {
				expect("/resume")
				return
			}
			expect("/resumek")
			first.stop(cluster.ErrMoving)
			_ = first.awaitExit()
			hangUp <- struct{}{}
			launch(t, setup{fields: fields, batcher: s.batcher, claim: s.claim("n2", cluster.ChangeHandOff, time.Now())})
			expect("/resumek")
		})
	}
}

// A URL that was requested over TLS must use TLS, so a response cannot cause credentials to be sent in plain text.
func TestURLFromStaysSecure(t *testing.T) {
	url := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("connected without TLS") })
	from := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, `{"url":%q}`, url) }))
	t.Cleanup(from.Close)
	h := launch(t, setup{fields: `{"url_from": {"url": "` + from.URL + `", "tls": {"insecure_skip_verify": true}, "extract": "data.url"},
		"network": {"ports": [` + portOf(from.URL) + `, ` + portOf(url) + `]}, "auth": {"type": "bearer", "token": "hush"}}`})
	h.awaitError(control.StateBackingOff, "is not wss")
}

// The scheme is case-insensitive.
func TestSchemeInCapitals(t *testing.T) {
	a := certtest.New(t, t.TempDir())
	a.Leaf("feed.example")
	a.Leaf("client")
	url := serveTLS(t, a, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) })
	h := start(t, strings.Replace(url, "wss:", "WSS:", 1), `, "tls": {"ca_file": "`+a.Cert("ca")+`", "server_name": "feed.example",
		"cert_file": "`+a.Cert("client")+`", "key_file": "`+a.Key("client")+`"}`)
	h.awaitState(control.StateConnected)
}

// handshake_timeout also applies to an unresponsive token endpoint.
func TestUnresponsiveTokenEndpoint(t *testing.T) {
	done := make(chan struct{})
	tokens := serveHTTP(t, func(http.ResponseWriter, *http.Request) { <-done })
	t.Cleanup(func() { close(done) })
	h := start(t, "ws://127.0.0.1:1/", `, "handshake_timeout": "200ms", "network": {"allow_http": true, "ports": [1, `+portOf(tokens)+`]},
		"auth": {"type": "oauth2_client_credentials", "token_url": "`+tokens+`", "client_id": "drm", "client_secret": "hush"}`)
	h.awaitError(control.StateBackingOff, "handshake_timeout")
}

// serveTLS serves WebSockets as feed.example to clients with a certificate from the CA. The server prefers HTTP/2.
func serveTLS(t *testing.T, a *certtest.Authority, f func(*websocket.Conn, *http.Request)) string {
	t.Helper()
	return serveWith(t, func(s *httptest.Server) {
		s.EnableHTTP2, s.TLS = true, a.Server("feed.example")
		s.TLS.NextProtos = []string{"h2", "http/1.1"}
		s.Config.ErrorLog = log.New(io.Discard, "", 0) // suppress the log of handshakes that are meant to fail
		s.StartTLS()
	}, upgradeHandler(t, f))
}

// A WebSocket over TLS works with a private CA, a server name other than the dialed one, and a client certificate. It
// uses HTTP/1.1 even if the server supports HTTP/2, which has no upgrade.
func TestTLS(t *testing.T) {
	a := certtest.New(t, t.TempDir())
	a.Leaf("feed.example")
	a.Leaf("client")
	seen := make(chan *http.Request, 1)
	url := serveTLS(t, a, func(conn *websocket.Conn, r *http.Request) {
		seen <- r
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "tls": {"ca_file": "`+a.Cert("ca")+`", "server_name": "feed.example",
		"cert_file": "`+a.Cert("client")+`", "key_file": "`+a.Key("client")+`", "min_version": "1.3"}`)
	h.awaitState(control.StateConnected)
	r := receive(t, seen, "nobody came")
	if r.Proto != "HTTP/1.1" || r.TLS.NegotiatedProtocol != "http/1.1" || r.TLS.ServerName != "feed.example" ||
		r.TLS.PeerCertificates[0].Subject.CommonName != "client" || r.Header.Get(cluster.FenceHeader) != "77" {
		t.Errorf("%s, %+v, %v", r.Proto, r.TLS, r.Header)
	}
}

func TestTLSSessionIsResumed(t *testing.T) {
	resumed := make(chan bool, 2)
	url := serveWith(t, (*httptest.Server).StartTLS, upgradeHandler(t, func(conn *websocket.Conn, r *http.Request) {
		resumed <- r.TLS.DidResume
		_ = readUntilClosed(conn)
	}))
	for _, want := range []bool{false, true} {
		start(t, url, `, "tls": {"insecure_skip_verify": true}`).awaitState(control.StateConnected)
		if got := receive(t, resumed, "nobody came"); got != want {
			t.Errorf("resumed is %t, want %t", got, want)
		}
	}
}

// Certificate errors are reported with the field that would fix them.
func TestTLSTrouble(t *testing.T) {
	a := certtest.New(t, t.TempDir())
	a.Leaf("feed.example")
	a.Leaf("client")
	url := serveTLS(t, a, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) })
	ca := `"ca_file": "` + a.Cert("ca") + `"`
	client := `"cert_file": "` + a.Cert("client") + `", "key_file": "` + a.Key("client") + `"`
	trouble := func(url, tls, wantText string) {
		t.Helper()
		h := start(t, url, `, "tls": {`+tls+`}`)
		h.awaitError(control.StateBackingOff, wantText)
		if h.count.Connects()[metrics.ConnectFailed] != 1 {
			t.Errorf("%s: counted as %v", tls, h.count.Connects())
		}
	}
	for tls, wantText := range map[string]string{
		client: "certificate signed by unknown authority; see tls.ca_file",
		ca:     "certificate required; see tls.cert_file, tls.key_file",
		ca + `, "server_name": "other.example", ` + client:   "not other.example; see url and tls.server_name",
		`"ca_file": "/nowhere"`:                              "read tls.ca_file: open /nowhere",
		`"ca_file": "` + a.Key("ca") + `"`:                   "holds no PEM certificate",
		`"cert_file": "/nowhere", "key_file": "/nowhere"`:    "read tls.cert_file and tls.key_file: open /nowhere",
		`"insecure_skip_verify": true, "min_version": "1.2"`: "certificate required",
	} {
		trouble(url, tls, wantText)
	}
	old := certtest.New(t, t.TempDir())
	old.LeafUntil("feed.example", time.Now().Add(-time.Minute))
	trouble(serveTLS(t, old, nil), `"server_name": "feed.example", "ca_file": "`+old.Cert("ca")+`"`, "certificate has expired")
	plain := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("came without TLS") })
	trouble(strings.Replace(plain, "ws:", "wss:", 1), "", "does the server speak TLS on that port?")
}

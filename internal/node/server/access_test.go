package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/certtest"
)

// syncBuffer is a log buffer that may be read while it is written.
type syncBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *syncBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *syncBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// securedNode is a node with access control, and the messages that it has sent.
type securedNode struct {
	*node
	id, addr, url string
	log           *syncBuffer
	access        *Access
}

// startSecuredNode serves a node that holds the given websockets, until the test ends.
func startSecuredNode(t *testing.T, id string, o AccessOptions, holds ...string) *securedNode {
	t.Helper()
	g := &securedNode{node: newNode(), id: id, log: &syncBuffer{}}
	o.Log = slog.New(slog.NewTextHandler(g.log, nil))
	access, err := OpenAccess(o)
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g.access, g.addr = access, ln.Addr().String()
	self := cluster.Node{ID: id, Address: g.addr}
	access.Describe(&self)
	g.url = map[string]string{"": "http://", "https": "https://"}[self.Scheme] + g.addr
	handler := New(Options{
		Cluster: g.cluster(), Metrics: http.NotFoundHandler(), Node: id, Access: access, Log: o.Log,
		Control: g.control(control.Config{Publish: func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
			return make([]events.Receipt, len(es))
		}}),
		Send: func(_ context.Context, to string, _ []byte, _ bool) (int64, error) {
			if !slices.Contains(holds, to) {
				return 0, errNotHeldForTest
			}
			return 7, nil
		},
		Token: func(ctx context.Context, key cluster.Key) (control.Token, error) {
			if !slices.Contains(holds, key.ID) {
				return control.Token{}, errNotHeldForTest
			}
			return findTestToken(ctx, key.ID)
		},
	})
	stop, done := startServing(t, func(ctx context.Context) error { return Serve(ctx, access.Listen(ln), handler) })
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	return g
}

// request sends a request with the given headers, over TLS if client is not nil, and returns the status and the body.
func (g *securedNode) request(t *testing.T, client *tls.Config, method, path string, header ...string) (int, string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, g.url+path, strings.NewReader(map[string]string{"POST": "x"}[method]))
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	transport := &http.Transport{TLSClientConfig: client}
	defer transport.CloseIdleConnections()
	answer, err := transport.RoundTrip(request)
	if err != nil {
		return 0, err.Error()
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer.StatusCode, string(body)
}

// clientTLSConfig returns a configuration that trusts the CA a, with the client certificate name unless that is empty.
func clientTLSConfig(t *testing.T, a *certtest.Authority, name string) *tls.Config {
	t.Helper()
	text, err := os.ReadFile(a.Cert("ca"))
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(text)
	if name != "" {
		pair, err := tls.LoadX509KeyPair(a.Cert(name), a.Key(name))
		if err != nil {
			t.Fatal(err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config
}

const (
	readToken    = "r-token-of-prometheus"
	publishToken = "p-token-of-the-shop"
	operateToken = "o-token-of-oncall"
	nodesToken   = "n-token-of-all-nodes"
	accessLines  = "# who may what\n\nprometheus read " + readToken + "\r\nshop publish " + publishToken + "\n oncall\tread,operate  " + operateToken +
		"\nnodes operate " + nodesToken + "\nbilling publish\n"
)

// replaceFile replaces a file by renaming a new one over it, as editors and Kubernetes do.
func replaceFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
	return path
}

// Each client has exactly the permissions of its line. The health routes are public.
func TestPermissionsPerClient(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.New(t, dir)
	for _, name := range []string{"node", "billing", "stranger"} {
		ca.Leaf(name)
	}
	g := startSecuredNode(t, "a", AccessOptions{
		CertFile: ca.Cert("node"), KeyFile: ca.Key("node"), ClientCAFile: ca.Cert("ca"), RightsFile: replaceFile(t, filepath.Join(dir, "access"), accessLines),
	})
	routes := map[string][]string{
		"read":    {"GET /", "GET /metrics", "GET /v1/cluster", "GET /v1/resources", "GET /v1/resources/websocket/a", "GET /v1/events/bad%20topic"},
		"publish": {"POST /v1/events/orders"},
		"operate": {"POST /v1/resources/websocket/a/retry", "POST /v1/resources/websocket/a/send"},
	}
	for _, c := range []struct {
		who, token, cert string
		may              string
		otherwise        int
	}{
		{"nobody", "", "", "", 401},
		{"a wrong token", "r-token-of-prometheuS", "", "", 401},
		{"a wrong token, with a certificate", "wrong", "billing", "", 401},
		{"prometheus", readToken, "", "read", 403},
		{"shop", publishToken, "", "publish", 403},
		{"oncall", operateToken, "", "read operate", 403},
		{"billing", "", "billing", "publish", 403},
		{"stranger", "", "stranger", "", 403},
	} {
		as := clientTLSConfig(t, ca, c.cert)
		var header []string
		if c.token != "" {
			header = []string{"Authorization", "Bearer " + c.token}
		}
		for _, path := range []string{"/healthz", "/livez", "/readyz", "/-/healthy", "/-/ready"} {
			if status, body := g.request(t, as, "GET", path, header...); status != 200 {
				t.Errorf("%s: GET %s: %d %s", c.who, path, status, body)
			}
		}
		for _, right := range slices.Sorted(maps.Keys(routes)) {
			for _, route := range routes[right] {
				method, path, _ := strings.Cut(route, " ")
				status, body := g.request(t, as, method, path, header...)
				refused := status == 401 || status == 403
				if refused == strings.Contains(c.may, right) || refused && status != c.otherwise || status == 0 {
					t.Errorf("%s, who may %q: %s: %d %s", c.who, c.may, route, status, body)
				}
			}
		}
	}
	// A browser can send a token only as a Basic password.
	request, _ := http.NewRequest("GET", "/", nil)
	request.SetBasicAuth("whoever", readToken)
	if status, body := g.request(t, clientTLSConfig(t, ca, ""), "GET", "/v1/cluster", "Authorization", request.Header.Get("Authorization")); status != 200 {
		t.Errorf("a token as a password: %d %s", status, body)
	}
	// Each write is logged once, with the client's name but never its token.
	log := g.log.String()
	for _, want := range []string{
		`msg="http write" by=shop from=127.0.0.1 path=/v1/events/orders status=20`, `by=billing from=127.0.0.1 path=/v1/events/orders status=20`,
		`by=oncall from=127.0.0.1 path=/v1/resources/websocket/a/retry status=404`, `by=anonymous from=127.0.0.1 path=/v1/events/orders status=401`,
		`by=prometheus from=127.0.0.1 path=/v1/events/orders status=403`, `by=stranger from=127.0.0.1 path=/v1/events/orders status=403`,
	} {
		if strings.Count(log, want) != 1+strings.Count(want, "by=anonymous")*2 { // three of them are anonymous
			t.Errorf("want a line with %s in\n%s", want, log)
		}
	}
	if strings.Contains(log, "-token-of-") || strings.Contains(log, "path=/v1/cluster") {
		t.Errorf("the log reveals too much:\n%s", log)
	}
}

// Without an access file, a client certificate grants the default permissions. An access file can grant permissions to
// anonymous clients.
func TestCertificatesAloneAndAnonymous(t *testing.T) {
	dir := t.TempDir()
	ca, other := certtest.New(t, dir), certtest.New(t, t.TempDir())
	ca.Leaf("node")
	other.Leaf("mallory")
	certs := AccessOptions{CertFile: ca.Cert("node"), KeyFile: ca.Key("node"), ClientCAFile: ca.Cert("ca")}
	g := startSecuredNode(t, "a", certs)
	if status, body := g.request(t, clientTLSConfig(t, ca, "node"), "POST", "/v1/events/orders"); status != 201 && status != 200 {
		t.Errorf("with a certificate: %d %s", status, body)
	}
	if status, body := g.request(t, clientTLSConfig(t, ca, ""), "POST", "/v1/events/orders"); status != 401 || !strings.Contains(body, "authentication required") {
		t.Errorf("without: %d %s", status, body)
	}
	alien := clientTLSConfig(t, other, "mallory")
	alien.RootCAs = clientTLSConfig(t, ca, "").RootCAs
	if status, body := g.request(t, alien, "GET", "/v1/cluster"); status == 200 {
		t.Errorf("with a certificate of another CA: %d %s", status, body)
	}
	g = startSecuredNode(t, "a", AccessOptions{RightsFile: replaceFile(t, filepath.Join(dir, "access"), "anonymous read\nshop publish "+publishToken)})
	if status, body := g.request(t, nil, "GET", "/v1/cluster"); status != 200 {
		t.Errorf("anonymous may read: %d %s", status, body)
	}
	if status, _ := g.request(t, nil, "POST", "/v1/events/orders"); status != 401 {
		t.Errorf("anonymous may not publish: %d", status)
	}
}

// A read-only node rejects writes from every client. Without access options, writes are allowed.
func TestReadOnly(t *testing.T) {
	g := startSecuredNode(t, "a", AccessOptions{ReadOnly: true}, "w")
	if status, body := g.request(t, nil, "GET", "/v1/cluster"); status != 200 {
		t.Errorf("read: %d %s", status, body)
	}
	for _, path := range []string{"/v1/events/orders", "/v1/resources/websocket/w/send", "/v1/resources/websocket/w/retry"} {
		if status, body := g.request(t, nil, "POST", path); status != 403 || !strings.Contains(body, "--read-only") {
			t.Errorf("POST %s: %d %s", path, status, body)
		}
	}
	g = startSecuredNode(t, "a", AccessOptions{}, "w")
	if status, body := g.request(t, nil, "POST", "/v1/resources/websocket/w/send"); status != 200 {
		t.Errorf("open as ever: %d %s", status, body)
	}
	if log := g.log.String(); !strings.Contains(log, "by=anonymous from=127.0.0.1 path=/v1/resources/websocket/w/send status=200") {
		t.Errorf("log: %s", log)
	}
}

// Changed files take effect immediately. An unusable certificate leaves the previous one in use.
func TestAccessFilesAreReloaded(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("node")
	path := replaceFile(t, filepath.Join(dir, "access"), "shop publish "+publishToken)
	g := startSecuredNode(t, "a", AccessOptions{CertFile: ca.Cert("node"), KeyFile: ca.Key("node"), RightsFile: path})
	publish := func(token string) int {
		t.Helper()
		status, _ := g.request(t, clientTLSConfig(t, ca, ""), "POST", "/v1/events/orders", "Authorization", "Bearer "+token)
		return status
	}
	if status := publish(publishToken); status > 201 {
		t.Fatalf("the first token: %d", status)
	}
	replaceFile(t, path, "shop publish "+publishToken+"-2")
	if old, now := publish(publishToken), publish(publishToken+"-2"); old != 401 || now > 201 {
		t.Errorf("after another took its place the old token gets %d and the new one %d", old, now)
	}

	before := clientTLSConfig(t, ca, "")
	renewed := certtest.New(t, dir) // a new CA: clients that trust the old one reject the new certificate
	renewed.Leaf("node")
	if status, err := g.request(t, before, "GET", "/healthz"); status != 0 || !strings.Contains(err, "unknown authority") {
		t.Errorf("the old certificate is still shown: %d %s", status, err)
	}
	if status, err := g.request(t, clientTLSConfig(t, renewed, ""), "GET", "/healthz"); status != 200 {
		t.Errorf("the new certificate is not shown: %d %s", status, err)
	}
	replaceFile(t, ca.Key("node"), "half a file")
	if status, err := g.request(t, clientTLSConfig(t, renewed, ""), "GET", "/healthz"); status != 200 {
		t.Errorf("with a key that is wrong: %d %s", status, err)
	}
}

// Configuration errors are reported at startup, and never contain a token.
func TestAccessConfigErrors(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("node")
	for text, want := range map[string]string{
		"":                                       "has no entries",
		"# nobody":                               "has no entries",
		"shop hush-hush-hush-hush":               "line 1: its second word must be a list of permissions",
		"\nshop write hush-hush-hush":            "line 2: its second word must be a list of permissions",
		"shop read, publish hush-hush-hush-hush": "it has 4 words",
		"hush-hush-hush-hush":                    "it has 1 words",
		"shop read hush":                         "shorter than 16 characters",
		"anonymous read hush-hush-hush-hush":     "anonymous takes no token",
		"a read hush-hush-hush-hush\nb read hush-hush-hush-hush": "line 2: an earlier line has the same token",
		"a read\na publish": "line 2: an earlier line has",
	} {
		_, err := OpenAccess(AccessOptions{RightsFile: replaceFile(t, filepath.Join(dir, "access"), text)})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
	for _, o := range []AccessOptions{
		{RightsFile: filepath.Join(dir, "none")},
		{CertFile: ca.Cert("node")},
		{KeyFile: ca.Key("node")},
		{ClientCAFile: ca.Cert("ca")},
		{CertFile: ca.Cert("node"), KeyFile: ca.Key("ca")},
		{CertFile: ca.Cert("node"), KeyFile: ca.Key("node"), ClientCAFile: ca.Key("node")},
	} {
		if _, err := OpenAccess(o); err == nil {
			t.Errorf("%+v is taken", o)
		}
	}
}

// Warnings describe what is exposed. A loopback address gets none.
func TestWarnings(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("node")
	path := replaceFile(t, filepath.Join(dir, "access"), accessLines)
	everywhere, loopback := &net.TCPAddr{IP: net.IPv6zero, Port: 7376}, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 7376}
	for _, c := range []struct {
		o    AccessOptions
		want string
	}{
		{AccessOptions{}, ""},
		{AccessOptions{RightsFile: path}, "tokens are sent to this port in clear"},
		{AccessOptions{RightsFile: path, CertFile: ca.Cert("node"), KeyFile: ca.Key("node")}, ""},
		{AccessOptions{RightsFile: replaceFile(t, path+"2", "a read "+readToken), CertFile: ca.Cert("node"), KeyFile: ca.Key("node")}, "nodes operate TOKEN"},
	} {
		access, err := OpenAccess(c.o)
		if err != nil {
			t.Fatal(err)
		}
		message := strings.Join(access.Warnings(everywhere), "\n")
		if !strings.Contains(message, c.want) || (message == "") != (c.want == "") {
			t.Errorf("%+v: %q, want %q", c.o, message, c.want)
		}
		if message := access.Warnings(loopback); len(message) > 0 {
			t.Errorf("on loopback: %q", message)
		}
	}
}

// A separate probe listener serves health and metrics without authentication, and nothing else.
func TestProbes(t *testing.T) {
	dir := t.TempDir()
	access, err := OpenAccess(AccessOptions{RightsFile: replaceFile(t, filepath.Join(dir, "access"), accessLines)})
	if err != nil {
		t.Fatal(err)
	}
	n := newNode()
	probes := NewProbes(Options{
		Cluster: n.cluster(), Control: n.control(control.Config{}), Node: "a", Access: access,
		Metrics: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "up 1") }), //nolint:errcheck // the client looks
	})
	url := "http://" + serveForTest(t, probes)
	for path, want := range map[string]string{
		"/metrics": "up 1", "/healthz": "ok", "/readyz": "ok", "/": "GET /metrics", "/v1/cluster": "there is nothing at", "/v1/events/orders": "there is nothing at",
	} {
		if body := fetch(url + path); !strings.Contains(body, want) {
			t.Errorf("GET %s: %s, want %s", path, body, want)
		}
	}
	if body := fetch(url + "/"); strings.Contains(body, "/v1/") {
		t.Errorf("the list has more than there is:\n%s", body)
	}
	// Any host name is accepted, so no route of the API may be served here.
	public := []string{"/{$}", "/metrics", "/healthz", "/livez", "/-/healthy", "/readyz", "/-/ready"}
	for _, r := range newServer(Options{Control: n.control(control.Config{}), Metrics: probes, Access: access, Dev: true}).routes() {
		answer, want := httptest.NewRecorder(), http.StatusNotFound
		if slices.Contains(public, r.path) {
			want = http.StatusOK
		}
		probes.ServeHTTP(answer, httptest.NewRequest(r.method, "http://drm-1.example"+strings.TrimSuffix(r.path, "{$}"), nil))
		if answer.Code != want {
			t.Errorf("%s %s under a host name: status %d, want %d", r.method, r.path, answer.Code, want)
		}
	}
}

func TestRevocationEndsStreams(t *testing.T) {
	const line = "former read " + readToken + "\n"
	for _, c := range []struct {
		name, token, before, after string
		ends                       bool
	}{
		{"token removed", readToken, line + "other read", "other read", true},
		{"last token removed", readToken, line, "", true},
		{"last token commented out", readToken, line, "# " + line, true},
		{"permission lost", readToken, line, "former publish " + readToken, true},
		{"certificate line removed", "", line + "billing read", line, true},
		{"other line removed", readToken, line + "other read", line, false},
		{"its line has become invalid", readToken, line, "former", true},
		{"another line is invalid", readToken, line, line + "other", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			path := replaceFile(t, filepath.Join(t.TempDir(), "access"), c.before)
			access, err := OpenAccess(AccessOptions{RightsFile: path})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			request := httptest.NewRequestWithContext(ctx, "GET", "/", nil)
			request.Header.Set("Authorization", "Bearer "+c.token)
			chain := []*x509.Certificate{{DNSNames: []string{"billing"}}}
			request.TLS = &tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}
			stream := func(_ http.ResponseWriter, r *http.Request) {
				time.Sleep(2500 * time.Millisecond)
				replaceFile(t, path, c.after)
				<-r.Context().Done()
			}
			s, answer := newServer(Options{Access: access, Control: control.New(control.Config{})}), httptest.NewRecorder()
			s.withAuthorization(route{method: "GET", serve: stream, permission: permRead})(answer, request)
			if ended := ctx.Err() == nil; ended != c.ends || answer.Code != 200 {
				t.Errorf("%s: status %d, the stream ended: %t", c.name, answer.Code, ended)
			}
		})
	}
}

func TestRemovedCAIsRefusedOnOpenConnections(t *testing.T) {
	ca, other := certtest.New(t, t.TempDir()), certtest.New(t, t.TempDir())
	ca.Leaf("node")
	g := startSecuredNode(t, "a", AccessOptions{CertFile: ca.Cert("node"), KeyFile: ca.Key("node"), ClientCAFile: ca.Cert("ca")})
	caller := &http.Client{Transport: &http.Transport{TLSClientConfig: clientTLSConfig(t, ca, "node")}}
	defer caller.CloseIdleConnections()
	status := func() int {
		answer, err := caller.Head(g.url + "/v1/cluster")
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
		return answer.StatusCode
	}
	before := status()
	if err := os.Rename(other.Cert("ca"), ca.Cert("ca")); err != nil {
		t.Fatal(err)
	}
	if after := status(); before != 200 || after != 401 {
		t.Errorf("%d with the CA, %d without", before, after)
	}
}

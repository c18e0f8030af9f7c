package httpclient

import (
	"errors"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// allowServers returns network settings that allow http and the ports of servers.
func allowServers(t *testing.T, servers ...*server) egress.Network {
	t.Helper()
	n := "{\"allow_http\": true, \"ports\": [1"
	for _, s := range servers {
		u, err := url.Parse(s.URL)
		if err != nil {
			t.Fatal(err)
		}
		n += ", " + u.Port()
	}
	var settings egress.Network
	if err := specs.Decode([]byte(n+"]}"), &settings); err != nil {
		t.Fatal(err)
	}
	return settings
}

const credentials = `, "headers": {"X-Secret": "s1"}, "auth": {"type": "bearer", "token": "t1"}`

// Redirects are followed up to the caller's limit and keep the caller's headers. The target's headers are dropped
// permanently at the first redirect to another origin.
func TestFetchFollowsRedirects(t *testing.T) {
	var home *server
	other := serve(t, func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, home.URL+"/back", http.StatusFound) })
	home = serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/":
			http.Redirect(w, r, "/two", http.StatusMovedPermanently)
		case "/two":
			http.Redirect(w, r, other.URL+"/x#part", http.StatusTemporaryRedirect)
		default:
			_, _ = io.WriteString(w, "found")
		}
	})
	c := open(t, home.URL+"/", credentials, allowServers(t, home, other))
	ask := Request{Method: http.MethodGet, URL: home.URL + "/", Header: http.Header{"Accept": {"a/b"}}, Redirects: 3}
	resp, err := c.Fetch(t.Context(), ask)
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(resp.Body)
	if err := errors.Join(err, resp.Body.Close()); err != nil || string(body) != "found" || resp.URL.Path != "/back" {
		t.Errorf("%q from %s, %v", body, resp.URL, err)
	}
	for _, header := range []string{"X-Secret", "Authorization"} {
		if sent := home.headerValues(header); sent[0] == "" || sent[1] == "" || sent[2] != "" {
			t.Errorf("home got %s %q", header, sent)
		}
		if sent := other.headerValues(header); sent[0] != "" {
			t.Errorf("another origin got %s %q", header, sent)
		}
	}
	if sent := other.headerValues("Accept"); sent[0] != "a/b" {
		t.Errorf("Accept %q", sent)
	}
	ask.Redirects = 2
	if _, err = c.Fetch(t.Context(), ask); err == nil || !strings.Contains(err.Error(), "more than 2 times") {
		t.Errorf("%v", err)
	}
}

// A redirect is subject to the same port, scheme and guard rules as the spec's URL. A redirect of a POST is returned as
// an ordinary response.
func TestFetchRefusesRedirects(t *testing.T) {
	var to string
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", to)
		w.WriteHeader(http.StatusFound)
	})
	settings := allowServers(t, s)
	settings.DenyCIDRs = []netip.Prefix{netip.MustParsePrefix("127.0.0.3/32")}
	c := open(t, s.URL, "", settings)
	for location, wantText := range map[string]string{
		// the redirect is followed, and nothing listens there
		"http://127.0.0.1:1/x":                   "connection refused",
		"https://127.0.0.1:2/":                   "network.ports",
		"file:///etc/passwd":                     "scheme",
		"http://u:p@127.0.0.1/":                  "user or password",
		"http://127.0.0.3:1/latest/":             "excluded by the resource's own spec",
		"http://[::1%25a":                        "malformed",
		strings.Replace(s.URL, "http", "ftp", 1): "scheme",
		s.URL + "/loop":                          "more than 5 times",
	} {
		to = location
		_, err := c.Fetch(t.Context(), Request{Method: http.MethodGet, URL: s.URL, Header: http.Header{}, Redirects: 5})
		if err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%s: %v; want %q", location, err, wantText)
		}
	}
	resp, err := c.Fetch(t.Context(), Request{Method: http.MethodPost, URL: s.URL, Header: http.Header{}, Body: []byte("x"), Redirects: 5})
	if err != nil || resp.Status != http.StatusFound {
		t.Fatalf("%v, %v", resp, err)
	}
	_ = resp.Body.Close()
}

// Only a bounded part of a response is read.
func TestAnswerIsBounded(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 1<<20)) })
	resp, err := open(t, s.URL, "", egress.Network{}).postHello(t.Context())
	if err != nil || len(resp.Body) != 64<<10 {
		t.Errorf("%d bytes, %v", len(resp.Body), err)
	}
}

// A URL that the caller has filled in may contain a message's values, so it is not searched for secrets.
func TestFilledURLIsSentAsItIs(t *testing.T) {
	s := serve(t, respondOK)
	c, to := open(t, s.URL+"/?k=$${secret:k}", `, "secrets": {"k": "sesame"}`, egress.Network{}), s.URL+"/?k=${secret:k}"
	_, ownErr := c.postHello(t.Context())
	_, postErr := c.Post(t.Context(), Message{ID: "m1", Fill: fillWith(to), Header: http.Header{}})
	_, askErr := c.Query(t.Context(), http.MethodGet, to, http.Header{})
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := errors.Join(ownErr, postErr, askErr); err != nil || len(s.requests) != 3 {
		t.Fatalf("got %d requests, %v; want 3", len(s.requests), err)
	}
	for i, r := range s.requests {
		if got := r.URL.Query().Get("k"); got != "${secret:k}" {
			t.Errorf("request %d has k=%s, want ${secret:k}", i, got)
		}
	}
}

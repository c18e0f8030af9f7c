package httpclient

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/egress"
)

// serveSessions returns a Client that logs in at /session of a new server, which issues token-1, token-2 and so on. Its
// other paths are left to handler.
func serveSessions(t *testing.T, fields string, handler http.HandlerFunc) (_ *Client, logins *atomic.Int64) {
	t.Helper()
	logins = &atomic.Int64{}
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/session" && r.Method == http.MethodPost {
			fmt.Fprintf(w, `{"token": "token-%d"}`, logins.Add(1))
			return
		}
		handler(w, r)
	})
	return open(t, s.URL+"/data", `, "auth": {"type": "login", "url": "`+s.URL+`/session?v=2", "token": "data.token"}`+fields, egress.Network{}), logins
}

// fetchText returns the body at the target's URL, or the error.
func (c *Client) fetchText(ctx context.Context) string {
	resp, err := c.Fetch(ctx, Request{Method: http.MethodGet, URL: c.target.Description.Outline(), Redirects: 5})
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

const loginForm = "\n<form><INPUT name=p type='password'></form>"

func TestRedirectToTheLoginRenewsTheSession(t *testing.T) {
	const followed, renewed = "<p>moved</p>", "content"
	for location, want := range map[string]string{
		"/session/?next=%2Fdata": renewed, "/users/sign_in": renewed, "/wp-login.php?a=b": renewed, "/data?page=login": renewed,
		"/Account/LogOn;id=1": renewed, "/form": renewed, "/zipped": renewed,
		"/v2/data": followed, "/reports/last-login": followed, "/login/2026.json": followed, "/list?sort=login&from=/login": followed,
		"/data/": loginForm, "/cut": "unexpected EOF",
	} {
		c, _ := serveSessions(t, "", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/html")
			switch to := r.RequestURI; {
			case r.Header.Get("Authorization") != "Bearer token-1":
				fmt.Fprint(w, renewed)
			case to == "/data":
				http.Redirect(w, r, location, http.StatusFound)
			case to == "/form", to == "/data/":
				fmt.Fprint(w, loginForm)
			case to == "/zipped":
				w.Header().Set("Content-Encoding", "gzip")
				zipped := gzip.NewWriter(w)
				fmt.Fprint(zipped, strings.Repeat(loginForm, 20))
				_ = zipped.Close()
			case to == "/cut":
				w.Header().Set("Content-Length", "100")
				fallthrough
			default:
				fmt.Fprint(w, followed)
			}
		})
		if got := c.fetchText(t.Context()); got != want {
			t.Errorf("after a redirect to %s: got %q, want %q", location, got, want)
		}
	}
}

func TestLoginsOnSuspicionAreLimited(t *testing.T) {
	c, logins := serveSessions(t, "", http.RedirectHandler("/login?ticket=hush", http.StatusFound).ServeHTTP)
	for range 4 {
		if got := c.fetchText(t.Context()); !strings.Contains(got, "redirected to the login page") || strings.Contains(got, "hush") {
			t.Errorf("got %q; want an error that names the login page without its query", got)
		}
	}
	if n := logins.Load(); n != 2 {
		t.Errorf("got %d logins, want 2", n)
	}
}

func TestDeliveryAfterTheEndOfASession(t *testing.T) {
	for _, c := range []struct {
		success, location string
		accepted          bool
	}{
		{"", "/welcome", false},
		{"data.ok", "", false},
		{"status < 400", "/login", false},
		{"status < 400", "/thanks", true},
		{"headers.location == '/login'", "/login", true},
	} {
		client, logins := serveSessions(t, `, "success": "`+c.success+`"`, func(w http.ResponseWriter, r *http.Request) {
			if c.location != "" {
				http.Redirect(w, r, c.location, http.StatusSeeOther)
			}
			fmt.Fprint(w, `{"ok": false}`)
		})
		for range 3 {
			if resp, err := client.postHello(t.Context()); err != nil || resp.Accepted != c.accepted {
				t.Fatalf("%+v: got %+v, %v", c, resp, err)
			}
		}
		if got, want := logins.Load(), map[bool]int64{true: 1, false: 2}[c.accepted]; got != want {
			t.Errorf("%+v: got %d logins, want %d", c, got, want)
		}
	}
}

// The search for a password field leaves the body as it was.
func FuzzLoginFormKeepsTheBody(f *testing.F) {
	f.Add([]byte(loginForm), "")
	f.Add([]byte("\x1f\x8b\x08"), "gzip")
	f.Fuzz(func(t *testing.T, body []byte, encoding string) {
		resp := &Response{
			Status: http.StatusOK, URL: &url.URL{Path: "/b"}, Body: io.NopCloser(bytes.NewReader(body)),
			Header: http.Header{"Content-Type": {"text/html"}, "Content-Encoding": {encoding}},
		}
		(&Auth{login: defaultLogin()}).isLoginForm(&url.URL{Path: "/a"}, resp)
		if got, err := io.ReadAll(resp.Body); err != nil || !bytes.Equal(got, body) {
			t.Errorf("got %q, %v; want %q", got, err, body)
		}
	})
}

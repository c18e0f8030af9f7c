package httpclient

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/icholy/digest"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// Every request carries the credentials, and secrets are resolved for each request.
func TestAuth(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	for auth, want := range map[string]string{
		`{"type": "none"}`: "Authorization: ",
		`{"type": "basic", "username": "ada", "password": "hush"}`:   "Authorization: Basic YWRhOmh1c2g=",
		`{"type": "bearer", "token": {"from_file": "` + path + `"}}`: "Authorization: Bearer hush2",
		`{"type": "api_key", "value": "hush"}`:                       "X-Api-Key: hush",
		`{"type": "api_key", "header": "x-token", "value": "hush"}`:  "X-Token: hush",
	} {
		if err := os.WriteFile(path, []byte("hush1\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		s := serve(t, respondOK)
		c := open(t, s.URL, `, "auth": `+auth, egress.Network{})
		for range 2 {
			if _, err := c.postHello(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte("hush2\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		name, value, _ := strings.Cut(want, ": ")
		if got := s.headerValues(name); len(got) != 2 || got[1] != value {
			t.Errorf("%s: %s is %q, want %q", auth, name, got, value)
		}
	}
}

// Invalid auth settings fail validation, and an invalid secret prevents the request. Neither error includes a secret.
func TestAuthTrouble(t *testing.T) {
	for auth, want := range map[string]string{
		`"basic"`:                           `auth must be an object`,
		`{}`:                                `auth.type is missing; known types are none, basic, digest, bearer, api_key, oauth2_client_credentials, login`,
		`{"type": "kerberos"}`:              `auth.type is "kerberos"`,
		`{"type": "none", "token": "hush"}`: `auth.token is not a known field`,
		`{"type": "basic"}`:                 `auth.username is missing`,
		`{"type": "basic", "username": "a:b", "password": "hush"}`: `contains a colon`,
		`{"type": "bearer"}`: `has no token`,
		`{"type": "api_key", "header": "a b", "value": "hush"}`:                                                    `auth.header must be the name of a header`,
		`{"type": "api_key", "heder": "a"}`:                                                                        `did you mean "header"?`,
		`{"type": "oauth2_client_credentials"}`:                                                                    `auth.client_id is missing`,
		`{"type": "oauth2_client_credentials", "client_id": "a"}`:                                                  `auth.client_secret is missing`,
		`{"type": "oauth2_client_credentials", "client_id": "a", "client_secret": "hush"}`:                         `auth.token_url is missing`,
		`{"type": "oauth2_client_credentials", "client_id": "a", "client_secret": "hush", "token_url": "ftp://x"}`: `auth.token_url has the scheme "ftp"`,
		`{"type": "oauth2_client_credentials", "client_id": "a", "client_secret": "hush", "style": "x"}`:           `must be "basic" or "body"`,
	} {
		to := testSpec{Target: DefaultTarget()}
		err := specs.Decode([]byte(`{"url": "https://x.example", "auth": `+auth+`}`), &to)
		if err == nil {
			err = to.Target.Check(&to.Request, &egress.Network{})
		}
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: %v, want %s", auth, err, want)
		}
	}
	t.Setenv("TOKEN_OF_TEST", "hush\r\nX-Admin: yes")
	for auth, want := range map[string]string{
		`{"type": "bearer", "token": {"from_env": "TOKEN_OF_TEST"}}`:  "line break",
		`{"type": "bearer", "token": {"from_env": "NONE_OF_TEST"}}`:   "variable NONE_OF_TEST is not set",
		`{"type": "api_key", "value": {"from_file": "/nowhere/key"}}`: "open /nowhere/key",
	} {
		s := serve(t, respondOK)
		_, err := open(t, s.URL, `, "auth": `+auth, egress.Network{}).postHello(t.Context())
		var failed *Error
		if !errors.As(err, &failed) || failed.Sent || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") || len(s.requests) > 0 {
			t.Errorf("%s: %v", auth, err)
		}
	}
}

// tokenServer issues the tokens t1, t2 and so on. more holds additional JSON members for its responses.
func tokenServer(t *testing.T, more string) *server {
	t.Helper()
	var given atomic.Int64
	return serve(t, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"access_token": "t%d", "token_type": "Bearer"%s}`, given.Add(1), more)
	})
}

func withToken(tokens *server, more string) string {
	return `, "auth": {"type": "oauth2_client_credentials", "token_url": "` + tokens.URL + `/token?x=1", "client_id": "ada", "client_secret": "h%sh"` + more + `}`
}

// With digest authentication the first request gets a challenge, and every later request is signed with its own body.
func TestDigest(t *testing.T) {
	const nonce = "dcd98b7102dd2f0e8b11d0f600bfb0c093"
	seen := map[string]bool{}
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		proof, err := digest.ParseCredentials(r.Header.Get("Authorization"))
		if err != nil || proof.Nonce != nonce {
			w.Header().Set("WWW-Authenticate", `Digest realm="cameras", qop="auth", algorithm=SHA-256, nonce="`+nonce+`"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		hash := func(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
		want := hash(hash("ada:cameras:hush") + fmt.Sprintf(":%s:%08x:%s:auth:", nonce, proof.Nc, proof.Cnonce) + hash(r.Method+":"+r.RequestURI))
		if proof.Response != want || seen[want] {
			w.WriteHeader(http.StatusForbidden)
		}
		seen[want] = true
	})
	c := open(t, s.URL+"/feed?x=1", `, "auth": {"type": "digest", "username": "ada", "password": "hush"}`, egress.Network{})
	for range 2 {
		if resp, err := c.postHello(t.Context()); err != nil || resp.Status != http.StatusOK {
			t.Errorf("posted: %+v, %v", resp, err)
		}
		resp, err := c.Fetch(t.Context(), Request{Method: http.MethodGet, URL: s.URL + "/list"})
		if err != nil || resp.Status != http.StatusOK {
			t.Fatalf("fetched: %+v, %v", resp, err)
		}
		_ = resp.Body.Close()
	}
	if len(s.requests) != 5 {
		t.Errorf("%d requests; want 5, of which one was refused", len(s.requests))
	}
}

// The credential from a login is requested once, and again when the server rejects it.
func TestLogin(t *testing.T) {
	var given atomic.Int64
	loginServer := serve(t, func(w http.ResponseWriter, r *http.Request) {
		http.SetCookie(w, &http.Cookie{Name: "sid", Value: fmt.Sprint("c", given.Add(1)), Path: "/"})
		http.SetCookie(w, &http.Cookie{Name: "lang", Value: "en"})
		_, _ = fmt.Fprintf(w, `{"session": {"token": "t%d"}}`, given.Load())
	})
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization") + r.Header.Get("Cookie"); got == "Bearer t1" || strings.HasPrefix(got, "sid=c1;") {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	for auth, want := range map[string]string{
		`"token": "data.session.token"`:                        "Bearer t2",
		`"token": "cookies", "header": "Cookie", "prefix": ""`: "sid=c2; lang=en",
	} {
		given.Store(0)
		c := open(t, s.URL, `, "auth": {"type": "login", "url": "`+loginServer.URL+`/login", "body": {"user": "ada", "password": "${secret:word}"}, "secrets": {"word": "h\"sh"}, `+auth+`}`, egress.Network{})
		for range 2 { // the first is rejected and immediately resent
			if resp, err := c.postHello(t.Context()); err != nil || !resp.Accepted {
				t.Errorf("%s: %+v, %v", auth, resp, err)
			}
		}
		last := s.requests[len(s.requests)-1].Header
		if got := last.Get("Authorization") + last.Get("Cookie"); got != want || given.Load() != 2 {
			t.Errorf("%s: %q after %d logins; want %q after 2", auth, got, given.Load(), want)
		}
		if body := loginServer.bodies[len(loginServer.bodies)-1]; body != `{"user":"ada","password":"h\"sh"}` {
			t.Errorf("logged in with %s", body)
		}
	}
}

// A 403 replaces a token, since it may be revoked, but a permanent 403 does not cost a new token per request.
func TestForbiddenToken(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/closed" || r.Header.Get("Authorization") == "Bearer t1" {
			w.WriteHeader(http.StatusForbidden)
		}
	})
	for path, want := range map[string][]int{"/": {403, 200, 200}, "/closed": {403, 403, 403, 403}} {
		tokens := tokenServer(t, `, "expires_in": 3600`)
		c := open(t, s.URL+path, withToken(tokens, ""), egress.Network{})
		for _, status := range want {
			if resp, err := c.postHello(t.Context()); err != nil || resp.Status != status {
				t.Errorf("%s: %+v, %v; want %d", path, resp, err, status)
			}
		}
		if n := len(tokens.requests); n != 2 {
			t.Errorf("%s: %d tokens asked for, want 2", path, n)
		}
	}
}

// Concurrent requests share one token request. The token is replaced when the receiver rejects it.
func TestTokens(t *testing.T) {
	tokens := tokenServer(t, `, "expires_in": 3600`)
	var refuse atomic.Bool
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		if refuse.Swap(false) {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	c := open(t, s.URL, withToken(tokens, `, "scopes": ["a", "b"], "audience": "c"`), egress.Network{})
	var many sync.WaitGroup
	for range 20 {
		many.Go(func() {
			if _, err := c.postHello(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	many.Wait()
	if got := s.headerValues("Authorization"); len(slices.Compact(got)) != 1 || got[0] != "Bearer t1" || len(tokens.requests) != 1 {
		t.Fatalf("%d tokens asked for, %q used", len(tokens.requests), got)
	}
	if body := tokens.bodies[0]; body != "audience=c&grant_type=client_credentials&scope=a+b" {
		t.Errorf("asked with %s", body)
	}
	if user, password, _ := tokens.requests[0].BasicAuth(); user != "ada" || password != "h%25sh" {
		t.Errorf("asked as %s with %s", user, password)
	}
	_, first, err := c.Authorize(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	refuse.Store(true)
	if resp, err := c.postHello(t.Context()); err != nil || !resp.Accepted {
		t.Errorf("a 401 is not retried with a new token: %+v, %v", resp, err)
	}
	first.ReportStatus(t.Context(), http.StatusUnauthorized) // late: t2 stays
	if _, err := c.postHello(t.Context()); err != nil {
		t.Error(err)
	}
	if got := s.headerValues("Authorization"); fmt.Sprint(got[20:]) != "[Bearer t1 Bearer t2 Bearer t2]" {
		t.Errorf("used %q", got[20:])
	}
}

// Without a token nothing is sent. The error gives the reason, without the secret.
func TestNoToken(t *testing.T) {
	for answer, want := range map[string]string{
		`400 {"error": "invalid_client", "error_description": "h%sh"}`: "answered 400 Bad Request: error: invalid_client",
		`401 {"error": "h%sh"}`: "answered 401 Unauthorized",
		`200 h%sh`:              "without an access_token",
		`200 {"access_token": "h%sh", "token_type": "mac"}`: "of type mac",
		`302 `: "answered 302",
	} {
		code, text, _ := strings.Cut(answer, " ")
		tokens := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			var status int
			_, _ = fmt.Sscan(code, &status)
			w.WriteHeader(status)
			_, _ = fmt.Fprint(w, text)
		})
		s := serve(t, respondOK)
		_, err := open(t, s.URL, withToken(tokens, ""), egress.Network{}).postHello(t.Context())
		var failed *Error
		if !errors.As(err, &failed) || failed.Sent || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "h%sh") || len(s.requests) > 0 {
			t.Errorf("%s: %v", answer, err)
		}
	}
	hangs := serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	c := open(t, serve(t, respondOK).URL, withToken(hangs, ""), egress.Network{})
	ctx, cancel := context.WithTimeoutCause(t.Context(), 100*time.Millisecond, errors.New("too late"))
	defer cancel()
	var many sync.WaitGroup
	for range 2 { // one requests the token, and one waits for it
		many.Go(func() {
			var failed *Error
			if _, err := c.postHello(ctx); !errors.As(err, &failed) || failed.Sent || !strings.Contains(err.Error(), "too late") {
				t.Errorf("%v", err)
			}
		})
	}
	many.Wait()
}

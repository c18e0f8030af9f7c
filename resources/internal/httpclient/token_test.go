package httpclient

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// serveAnswers gives the answers, each "STATUS BODY", in order, and then repeats the last.
func serveAnswers(t *testing.T, answers ...string) *server {
	t.Helper()
	var n atomic.Int64
	return serve(t, func(w http.ResponseWriter, _ *http.Request) {
		code, body, _ := strings.Cut(answers[min(int(n.Add(1)), len(answers))-1], " ")
		status, _ := strconv.Atoi(code)
		w.WriteHeader(status)
		_, _ = fmt.Fprint(w, body)
	})
}

func openLogin(t *testing.T, url, fields string) *Client {
	t.Helper()
	return openLoginInRun(t, newCache(t.Context(), t), url, fields)
}

func openLoginInRun(t *testing.T, cache *tokens.Cache, url, fields string) *Client {
	t.Helper()
	if !strings.Contains(fields, `"token":`) {
		fields += `, "token": "data.access_token"`
	}
	base, _, _ := strings.Cut(url, "?")
	return openInRun(t, cache, base, `, "auth": {"type": "login", "url": "`+url+`", `+fields+`}`, egress.Network{})
}

// spendToken obtains a token and reports it as rejected.
func (c *Client) spendToken(ctx context.Context) error {
	_, token, err := c.Authorize(ctx)
	token.ReportStatus(ctx, http.StatusUnauthorized)
	return err
}

func TestRefreshTokenRotates(t *testing.T) {
	for _, tc := range []struct{ query, fields, want string }{
		{"", `"body": "grant_type=refresh_token&refresh_token=${secret:r}&a=b", "secrets": {"r": "R+0"}`, "grant_type=refresh_token&refresh_token=R%2B%221&a=b"},
		{"", `"body": "refresh_token=R0"`, "refresh_token=R%2B%221"},
		{"", `"body": {"grant_type": "refresh_token", "refresh_token": "R0"}`, `{"grant_type":"refresh_token","refresh_token":"R+\"1"}`},
		{"", `"body": {"in": {"refreshToken": "${secret:r}"}}, "secrets": {"r": "R0"}`, `{"in":{"refreshToken":"R+\"1"}}`},
		{"", `"body": {"grant": "${secret:refresh}"}, "secrets": {"refresh": "R0"}`, `{"grant":"R+\"1"}`},
		{"?refresh_token=${secret:r}", `"secrets": {"r": "R0"}`, "refresh_token=R%2B%221"},
		{"", `"body": "user=u&refresh_token=true"`, "user=u&refresh_token=true"},
	} {
		s := serveAnswers(t, `200 {"body": {"refresh_token": "R+\"1"}}`, // auth.token fails
			`503 {"refresh_token": "unavailable"}`, `200 {"access_token": "a", "refresh_token": ""}`, `200 {"access_token": "b"}`)
		c := openLogin(t, s.URL+"/"+tc.query, tc.fields)
		for i := range 5 {
			err := c.spendToken(t.Context())
			if got := s.requests[i].URL.RawQuery + s.bodies[i]; i > 0 && got != tc.want || (err == nil) != (i > 1) {
				t.Errorf("%s: request %d is %s, want %s: %v", tc.fields, i, got, tc.want, err)
			}
		}
	}
}

func TestLoginsShareChainUntilRefreshSecretChanges(t *testing.T) {
	s := serveAnswers(t, `200 {"access_token": "a", "refresh_token": "R1"}`)
	const fields = `"body": "refresh_token=${secret:r}&c=${secret:c}", "secrets": {"r": {"from_env": "REFRESH"}, "c": {"from_env": "CLIENT"}}`
	cache := newCache(t.Context(), t)
	defer cache.Close()
	clients := []*Client{openLoginInRun(t, cache, s.URL, fields), openLoginInRun(t, cache, s.URL, fields+`, "prefix": ""`)}
	for _, secrets := range [][2]string{{"R0", "1"}, {"R0", "2"}, {"S0", "2"}} {
		t.Setenv("REFRESH", secrets[0])
		t.Setenv("CLIENT", secrets[1])
		for _, c := range clients {
			if _, _, err := c.Authorize(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got := fmt.Sprint(s.bodies); got != "[refresh_token=R0&c=1 refresh_token=R1&c=2 refresh_token=S0&c=2]" {
		t.Errorf("sent %s", got)
	}
}

func TestStopFinishesRefreshAndStartsNone(t *testing.T) {
	run, stop := context.WithCancel(t.Context())
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		stop()
		_, _ = fmt.Fprint(w, `{"access_token": "a", "refresh_token": "R1"}`)
	})
	cache := newCache(run, t)
	defer cache.Close()
	c := openLoginInRun(t, cache, s.URL, `"body": "refresh_token=R0"`)
	if err := c.spendToken(run); err != nil {
		t.Errorf("the refresh was cut off: %v", err)
	}
	if err := c.spendToken(t.Context()); !errors.Is(err, context.Canceled) || len(s.requests) != 1 {
		t.Errorf("%d requests after the stop: %v", len(s.requests)-1, err)
	}
}

func TestLoginFailures(t *testing.T) {
	for _, tc := range []struct {
		answer, want string
		refused      bool
	}{
		{`400 {"error": "invalid_grant", "error_description": "hush\/r, hush%2Fr is revoked"}`, "invalid_grant, error_description: xxxxx, xxxxx is revoked", true},
		{`401 wrong password hushed`, "wrong password xxxxx", true},
		{`200 {"error": "bad_refresh_token"}`, "bad_refresh_token", true},
		{`200 error=bad_refresh_token`, "bad_refresh_token", true},
		{`200 hush-token`, "auth.token finds no string", false},
		{`400 {"error": "temporarily_unavailable"}`, "temporarily", false},
		{`429 {"error": "invalid_grant"}`, "429", false},
		{`503 {"error": "invalid_grant"}`, "503", false},
		{`307 {"access_token": "hush"}`, "307", false},
	} {
		err := openLogin(t, serveAnswers(t, tc.answer).URL, `"body": "refresh_token=hush/r&password=hushed&n=${secret:n}", "secrets": {"n": "r"}`).spendToken(t.Context())
		if text := fmt.Sprint(err); errors.Is(err, tokens.ErrRefused) != tc.refused || !strings.Contains(text, tc.want) || strings.Contains(text, "hush") {
			t.Errorf("%s: %v", tc.answer, err)
		}
	}
}

func TestLoginEscapesForm(t *testing.T) {
	for _, tc := range [][3]string{
		{"p=${secret:s}", "a+b&c%41", "p=a%2Bb%26c%2541"},
		{"p=${secret:s}", "a+b==", "p=a%2Bb%3D%3D"},
		{"p=${secret:s}", "a%41", "p=a%2541"},
		{"p=${secret:s}", "100%ab", "p=100%25ab"},
		{"p=${secret:s}", "a%40b+c", "p=a%40b+c"},
		{"a=${'+'}&${secret:s}", "u=v&p=w", "a=%2B&u=v&p=w"},
		{"<a p='${secret:s}'/>", "a+b", "<a p='a+b'/>"},
	} {
		s := serveAnswers(t, `201 {"access_token": "a"}`)
		err := openLogin(t, s.URL, fmt.Sprintf(`"body": %q, "secrets": {"s": %q}`, tc[0], tc[1])).spendToken(t.Context())
		if err != nil || s.bodies[0] != tc[2] {
			t.Errorf("%q: sent %s: %v", tc, s.bodies, err)
		}
	}
}

func TestUnusualSuccesses(t *testing.T) {
	redirect := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Set-Cookie"] = []string{"sid=anonymous", "flash=; Max-Age=0", `sid="user"`}
		w.WriteHeader(http.StatusFound)
	})
	created := serveAnswers(t, `201 {"access_token": "a", "token_type": "BearerToken"}`)
	for want, c := range map[string]*Client{
		`sid="user"`: openLogin(t, redirect.URL, `"token": "cookies", "prefix": ""`),
		"Bearer a":   open(t, created.URL, withToken(created, ""), egress.Network{}),
	} {
		if header, _, err := c.Authorize(t.Context()); header.Get("Authorization") != want {
			t.Errorf("got %v, %v; want %s", header, err, want)
		}
	}
}

func TestTokenLifetime(t *testing.T) {
	const limited = `, "lifetime": "1m"`
	for _, tc := range []struct {
		expiresIn, fields string
		want              time.Duration
	}{
		{"null", "", time.Hour},
		{"-5", "", time.Hour},
		{`"NaN"`, "", time.Hour},
		{"1e30", "", 24 * time.Hour},
		{"7200", "", 2 * time.Hour},
		{`"60"`, "", time.Minute},
		{"1.5", "", 1500 * time.Millisecond},
		{"7200", limited, time.Minute},
		{"1", limited, time.Second},
	} {
		l := openLogin(t, "http://127.0.0.1", `"body": "a=b"`+tc.fields).target.Auth.login
		if got := l.readGrant(&BufferedResponse{Body: []byte(`{"expires_in": ` + tc.expiresIn + `}`)}).Lifetime; got != tc.want {
			t.Errorf("%+v: got %s", tc, got)
		}
	}
}

func TestRefreshTokenLifetime(t *testing.T) {
	l := openLogin(t, "http://127.0.0.1", `"body": "refresh_token=R0"`).target.Auth.login
	for member, want := range map[string]time.Duration{
		`"refresh_expires_in": 1800`:       30 * time.Minute,
		`"refresh_token_expires_in": "60"`: time.Minute,
		`"refreshTokenExpiresIn": 1e9`:     24 * time.Hour,
		`"x_refresh_token_expires_in": 60`: time.Minute,
		`"refresh_expires_in": 0`:          0,
		`"expires_in": 60`:                 0,
	} {
		if got := l.readGrant(&BufferedResponse{Body: []byte("{" + member + "}")}).RefreshLifetime; got != want {
			t.Errorf("%s: got %s, want %s", member, got, want)
		}
	}
}

// A sink or a webhook may have nothing to send for longer than its refresh token lives.
func TestIdleClientRefreshes(t *testing.T) {
	refreshed, done := context.WithTimeout(t.Context(), long.Timeout())
	defer done()
	s := serve(t, func(http.ResponseWriter, *http.Request) { done() })
	cache := newCache(t.Context(), t)
	openLoginInRun(t, cache, s.URL, `"body": "refresh_token=R0"`)
	<-refreshed.Done()
	if cache.Close(); len(s.headerValues("Content-Type")) == 0 {
		t.Error("got no refresh in the background")
	}
}

func FuzzReplaceRefreshToken(f *testing.F) {
	f.Add("a=b&refresh_token=R0", "&=")
	f.Add(`{"refreshToken": "R\"0"}`, `"\`)
	f.Fuzz(func(t *testing.T, text, suffix string) {
		current := "R" + suffix
		found, replaced := replaceRefreshToken(text, current)
		if got, _ := replaceRefreshToken(replaced, ""); found == "" && replaced != text || found != "" && utf8.ValidString(current) && got != current {
			t.Errorf("%q became %q, which has %q", text, replaced, got)
		}
		_, _ = new(Client).explainFailure("auth.url", &request{body: []byte(text)}, &BufferedResponse{Status: 400, Body: []byte(text)}, []string{suffix})
	})
}

func TestFetchRenewsTheTokenAfterAFirst401(t *testing.T) {
	const token = `200 {"access_token": "a"}`
	s := serveAnswers(t, token, "401", token, "200", "401", token, "401", token, "401", "500")
	c := openLogin(t, s.URL, `"body": "user=u"`)
	for i, want := range []int{200, 401, 401} {
		resp, err := c.Fetch(t.Context(), Request{Method: http.MethodGet, URL: s.URL})
		if err != nil || resp.Status != want {
			t.Fatalf("fetch %d: %+v, %v; want %d", i, resp, err, want)
		}
		resp.Body.Close()
	}
}

func TestIssuedRefreshTokenIsEscapedInAForm(t *testing.T) {
	s := serveAnswers(t, `200 {"access_token": "a", "refresh_token": "R%2F1"}`)
	c := openLogin(t, s.URL, `"body": "grant=${secret:refresh}&a=b", "secrets": {"refresh": "R%2F0"}`)
	err := errors.Join(c.spendToken(t.Context()), c.spendToken(t.Context()))
	if got, want := fmt.Sprint(s.bodies), "[grant=R%2F0&a=b grant=R%252F1&a=b]"; err != nil || got != want {
		t.Errorf("sent %s, %v; want %s", got, err, want)
	}
}

package httpclient

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/egress"
)

func TestCookiesLastForOneChainAndOrigin(t *testing.T) {
	other := serve(t, respondOK)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/next" {
			http.Redirect(w, r, other.URL, http.StatusFound)
			return
		}
		w.Header()["Set-Cookie"] = []string{"sid=renewed-one; Path=/", "gone=; Max-Age=0", "elsewhere=1; Path=/admin"}
		http.Redirect(w, r, "/next", http.StatusFound)
	})
	cache := newCache(t.Context(), t)
	c := openInRun(t, cache, s.URL, `, "headers": {"Cookie": "sid=old; own={\"a\"}; gone=1"}`, egress.Network{})
	c.fetchText(t.Context())
	c.fetchText(t.Context())
	want := slices.Repeat([]string{`sid=old; own={"a"}; gone=1`, `own={"a"}; sid=renewed-one`}, 2)
	if got := s.headerValues("Cookie"); !slices.Equal(got, want) {
		t.Errorf("got the cookies %q, want %q", got, want)
	}
	if got := other.headerValues("Cookie"); !slices.Equal(got, []string{"", ""}) {
		t.Errorf("another origin got the cookies %q; want two requests without any", got)
	}
	if got := cache.Secrets.Hide("no session renewed-one"); strings.Contains(got, "renewed") {
		t.Errorf("an error shows %q; want the cookie masked", got)
	}
}

func TestCookiesFollowTheirDomain(t *testing.T) {
	var chain cookieChain
	chain.storeCookies(&url.URL{Scheme: "http", Host: "a.example"}, http.Header{"Set-Cookie": {"host=1", "domain=1; Domain=a.example"}})
	for host, want := range map[string]string{"a.example": "host=1; domain=1", "www.a.example": "domain=1", "b.example": "", "a.example:8443": ""} {
		h := http.Header{}
		if chain.addCookies(&url.URL{Scheme: "https", Host: host}, h); h.Get("Cookie") != want {
			t.Errorf("%s gets the cookies %q; want %q", host, h.Get("Cookie"), want)
		}
	}
}

func TestLoginFollowsRedirectsUntilItHasAToken(t *testing.T) {
	other := serve(t, respondOK)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.Method + " " + r.URL.Path + " " + r.Header.Get("Cookie") {
		case "POST /start ":
			w.Header().Set("Set-Cookie", "visit=1")
			http.Redirect(w, r, "/start", http.StatusTemporaryRedirect)
		case "POST /start visit=1":
			http.Redirect(w, r, "/finish", http.StatusFound)
		case "GET /finish visit=1":
			w.Header().Set("Set-Cookie", "sid=2")
			http.Redirect(w, r, "/home", http.StatusFound)
		default:
			http.Redirect(w, r, other.URL, http.StatusTemporaryRedirect)
		}
	})
	const fields = `"body": "p=hush", "token": "cookies contains 'sid=' ? cookies : nil", "header": "Cookie", "prefix": ""`
	h, _, err := openLogin(t, s.URL+"/start", fields).Authorize(t.Context())
	if got, want := h.Get("Cookie")+fmt.Sprint(s.bodies), "visit=1; sid=2[p=hush p=hush ]"; err != nil || got != want {
		t.Errorf("got the cookies and bodies %s, %v; want %s", got, err, want)
	}
	if _, _, err := openLogin(t, s.URL+"/away", fields).Authorize(t.Context()); err == nil || len(other.headerValues("")) > 0 {
		t.Errorf("got %v, and another origin got %q; want an error and no request", err, other.bodies)
	}
}

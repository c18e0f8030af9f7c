package placeholder

import (
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

type testEnv struct {
	Common
	Value any `expr:"value"`
}

// fillIn validates and fills in source as the given part of a request.
func fillIn(place, source string, value any, hidden *secrets.Set) (string, error) {
	f := Filler[testEnv]{Values: testEnv{Common{Time: time.Unix(1796119200, 0).UTC()}, value}, Hidden: hidden}
	if err := specs.Decode([]byte(`{"key": "se&same"}`), &f.Secrets); err != nil {
		return "", err
	}
	switch place {
	case "url":
		var u URL[testEnv]
		if err := u.Compile(place, source, f.Secrets, false, (*egress.Network)(nil).CheckURL); err != nil {
			return "", err
		}
		return f.FillURL(u)
	case "header":
		var h Headers[testEnv]
		if err := specs.Decode([]byte(`{"A": `+strconv.Quote(source)+`}`), &h); err != nil {
			return "", err
		}
		header, err := h.Read(0)
		err = errors.Join(err, h.Check("headers", f.Secrets, false), f.FillHeaders(h, header, http.MethodPost, "https://a.example/p%20q?x=1", []byte("{}")))
		if header["A"] == nil {
			return "omitted", err
		}
		return header.Get("A"), err
	}
	t, err := ParseText[testEnv](place, source)
	if err = errors.Join(err, Check(place, t, f.Secrets)); err != nil {
		return "", err
	}
	if place == "query" {
		return f.FillParam(t)
	}
	return f.FillBody(t, place)
}

func TestValuesAreEscapedForTheirPlace(t *testing.T) {
	const at = "2026-12-01T10:00:00Z"
	for _, c := range []struct {
		place, source string
		value         any
		want          string
	}{
		{"url", "https://a.example/${value}?v=${value}", "@b/?#&", "https://a.example/@b%2F%3F%23&?v=%40b%2F%3F%23%26"},
		{"url", "https://a.example/${value}", "${secret:key}", "https://a.example/$%7Bsecret:key%7D"},
		{"url", "https://a.example/${time}?a=${secret:key}&b=${secret.key}", nil, "https://a.example/" + at + "?a=se%26same&b=se%26same"},
		{"header", "${value}", "a\r\nHost: b", "a%0D%0AHost: b"},
		{"header", "${value}", "${secret:key}", "${secret:key}"},
		{"header", "${value}", nil, "omitted"},
		{"header", "$${secret:key} ${value}{secret:key}", "$", "${secret:key} ${secret:key}"},
		{"header", `a="${value}"`, `", b="`, `a="\", b=\""`},
		{"header", "t=${time} ${secret:key} ${secret.key}\n", nil, "t=" + at + " se&same se&same"},
		{"header", "${request.method} ${request.path} ${request.query} ${request.target} ${request.body}", nil, "POST /p%20q x=1 /p%20q?x=1 {}"},
		{"header", "${len({a: 1})}", nil, "1"},
		{"header", "pa$${ss", nil, "pa$${ss"},
		{"query", "${time}", nil, at},
		{"query", "${value}", nil, ""},
		{"query", "created>${time}", nil, `created>"` + at + `"`},
		{FormType, "a=${value}&t=${time}", "&b=+", "a=%26b%3D%2B&t=2026-12-01T10%3A00%3A00Z"},
		{FormType, "a=1${value}", "&b=2", "a=1%26b%3D2"},
		{FormType, "a=1${'&b=' + value}", "2", "a=1&b=2"},
		{FormType, `{"a": "=${value}", "t": "${time}"}`, `"&`, `{"a":"=\"&","t":"` + at + `"}`},
		{"application/json", ` {"n": ${1}, "\"": "${value}", "t": "${time}"}`, `a"b`, ` {"n": 1, "\"": "a\"b", "t": "` + at + `"}`},
		{"text/plain", `say "${value}"`, `a"b`, `say "a\"b"`},
		{"application/json", `{"t": ${time}, "v": ${value}}`, nil, `{"t": "` + at + `", "v": null}`},
	} {
		if got, err := fillIn(c.place, c.source, c.value, nil); err != nil || got != c.want {
			t.Errorf("%s %s: got %s, %v; want %s", c.place, c.source, got, err, c.want)
		}
	}
}

// A URL is filled in once, so neither $${ nor a value can become a reference to a secret.
func TestTextInAURLStaysText(t *testing.T) {
	for _, c := range []struct{ source, value, want string }{
		{"/?a=$${secret:key}", "", "/?a=%24%7Bsecret:key}"},
		{"/$${secret:other}/${secret:key}", "", "/%24%7Bsecret:other%7D/se&same"},
		{"/$${secret:key}/${value}?k=${secret:key}", "../x", "/%24%7Bsecret:key%7D/..%2Fx?k=se%26same"},
		{"/${value}{secret:key}", "$", "/$%7Bsecret:key%7D"},
		{"/é/${value}", "../x", "/%C3%A9/..%2Fx"},
		{"/é/..%2Fx", "", "/%C3%A9/..%2Fx"},
		{`/?q="${value}"`, `"`, `/?q="%5C%22"`},
	} {
		source := "https://a.example" + c.source
		filled, err := fillIn("url", source, c.value, nil)
		sent, parseErr := url.Parse(filled)
		if err := errors.Join(err, parseErr); err != nil || sent.RequestURI() != c.want {
			t.Errorf("%s: got %s, %v; want %s", c.source, sent, err, c.want)
		}
	}
}

// A header value with a line break would inject a second header. It is rejected, and is not in the error.
func TestHeaderInjection(t *testing.T) {
	_, err := Headers[Common]{"A": {Written: specs.Literal("x\r\nB: hush")}}.Read(0)
	if err == nil || strings.Contains(err.Error(), "hush") || !strings.Contains(err.Error(), "header A") {
		t.Errorf("error %v", err)
	}
}

func TestWrongPlaceholdersAreRefused(t *testing.T) {
	for _, c := range []struct {
		place, source, want string
		keepsRunning        bool
	}{
		{"url", "https://a.example${value}/", "can't choose the host", false},
		{"url", "https://a.example/${value}/", `cannot be empty, "." or ".."`, false},
		{"url", "https://a.example/${secret.other}", `not in "secrets"`, false},
		{"url", "https://a.example/${secret:}", "nothing fills in", false},
		{"query", "${request.body}", "only headers see", false},
		{"header", "${secret:other}", `not in "secrets"`, false},
		{"header", "${time.Unix()", "unclosed", true},
		{"header", "Bearer ${TOKEN}", "from_env", true},
		{"header", "${jwt(key, {a: 1})}", "unknown name key", true},
	} {
		_, err := fillIn(c.place, c.source, "..", nil)
		if err == nil || !strings.Contains(err.Error(), c.want) || cluster.IsTolerated(err) != c.keepsRunning {
			t.Errorf("%s %s: got %v; want %s, with which a resource keeps running: %t", c.place, c.source, err, c.want, c.keepsRunning)
		}
	}
}

// A server may quote a signature in its error, and a JWT is as good as a password until it expires.
func TestSignaturesAreHidden(t *testing.T) {
	for _, signature := range []string{`${jwt(secret.key, {a: 1})}`, `${hmac_sha256(secret.key, 'a')}`, `${hmac_sha256(secret.key, 'a', 'hex')}`} {
		value, _ := fillIn("query", signature, nil, nil)
		for place, source := range map[string]string{
			"url": "https://a.example/?s=%", "query": "%", "header": "v1,%", FormType: "a=1&assertion=%", "application/json": `{"sign": "%"}`,
		} {
			hidden := secrets.NewSet(nil)
			_, err := fillIn(place, strings.Replace(source, "%", signature, 1), nil, hidden)
			if got := hidden.Hide("wrong: " + value); err != nil || strings.Contains(got, value) {
				t.Errorf("%s in %s: an error shows %s (%v); want it masked", signature, place, got, err)
			}
		}
	}
}

func TestKeyBesideAPlaceholderIsHidden(t *testing.T) {
	hidden := secrets.NewSet([]byte(`{"headers": {"Authorization": "HMAC k9Xq2LmZ7vT4:${time.Unix()}", "X-Api-Key": "${time}.8f3a9c1d7e5b2a64"}}`))
	if got := hidden.Hide("refused HMAC k9Xq2LmZ7vT4:1 and 2.8f3a9c1d7e5b2a64"); strings.Contains(got, "k9Xq") || strings.Contains(got, "8f3a") {
		t.Errorf("an error shows %q; want both keys masked", got)
	}
}

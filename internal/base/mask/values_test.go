package mask

import (
	"encoding/base64"
	"encoding/json"
	"html"
	"net/url"
	"strconv"
	"strings"
	"testing"
)

// encoders are what clients and servers do to a secret.
var encoders = map[string]func(string) string{
	"plain":      func(s string) string { return s },
	"query":      url.QueryEscape,
	"path":       url.PathEscape,
	"basic":      func(s string) string { return base64.StdEncoding.EncodeToString([]byte("bob:" + s)) },
	"base64 url": func(s string) string { return "/a/" + base64.RawURLEncoding.EncodeToString([]byte(s)) },
	"html":       html.EscapeString,
	"go":         strconv.QuoteToASCII,
	"json": func(s string) string {
		quoted, _ := json.Marshal(s)
		return strings.ReplaceAll(string(quoted), "/", `\/`)
	},
}

func TestValuesFindsEncodedSecrets(t *testing.T) {
	for _, secret := range []string{"k9f8e7d6c5b4a39281736455", `Z/Z+Z Z&Z"Zü`, "Zq7Z", "Z%41Z<Z>Z~Z?", `Z\nZ&amp;Z`} {
		for inner, encodeInner := range encoders {
			for outer, encodeOuter := range encoders {
				text := "bad key: " + encodeOuter(encodeInner(secret)) + ", try again"
				got := Values(text, []string{"other", secret})
				masked, ok := strings.CutSuffix(strings.TrimPrefix(got, "bad key: "), ", try again")
				if around := strings.Trim(strings.NewReplacer("%22", "", "&#34;", "").Replace(masked), `"\`); !ok || around != Placeholder {
					t.Errorf("%s in %s: %s is shown as %s, want only the secret masked", inner, outer, text, got)
				}
			}
		}
	}
}

func TestValues(t *testing.T) {
	const key = "k9f8e7d6c5b4a39281736455"
	for _, c := range []struct{ secret, text, want string }{
		{key, "Cannot GET /items?key=" + key + "&page=2", "Cannot GET /items?key=xxxxx&page=2"},
		{key, "token" + strings.ToUpper(key) + " and " + key, "tokenxxxxx and xxxxx"},
		{key, `closed: "bad key k9f8e7d6c5b4a"`, `closed: "bad key xxxxx"`},
		{key, "ends in b4a39281736455.", "ends in xxxxx."},
		{key, "bad key k9f8e7d…; see auth", "bad key xxxxx…; see auth"},
		{key, "request 0123456789abcdef0123 of k9f8 failed", "request 0123456789abcdef0123 of k9f8 failed"},
		{key, strings.Repeat(" ", maxText-6) + key, strings.Repeat(" ", maxText-6) + "xxxxx…"},
		{"Bearer hunter2", "hunter2 is unknown", "xxxxx is unknown"},
		{"Basic Ym9iOmh1bnRlcjI=", "bob has not the password hunter2", "bob has not the password xxxxx"},
		{"lang=en; sid=a1b2c3d4", "no session a1b2c3d4 in en", "no session xxxxx in en"},
		{"a%21b%26c", "password a!b&c", "password xxxxx"},
		{"horse\n  staple", "password horse staple", "password xxxxx"},
		{"Q0PyNä8Npd5", "bad key Q0PyN\uFFFD8Npd5", "bad key xxxxx"},
		{"pass", "password pass", "password xxxxx"},
		{"1", "127.0.0.1 responded 401", "127.0.0.1 responded 401"},
		{"", "nothing", "nothing"},
	} {
		if got := Values(c.text, []string{c.secret}); got != c.want {
			t.Errorf("with the secret %q, %q is shown as %q, want %q", c.secret, c.text, got, c.want)
		}
	}
}

// FuzzValues checks that no surrounding text keeps a secret visible.
func FuzzValues(f *testing.F) {
	f.Add("key=%", "41b2c3d4e5", `\u00`)
	f.Add("&#x", "a/b+c d&e", "…")
	f.Fuzz(func(t *testing.T, before, secret, after string) {
		for name, encode := range encoders {
			encoded := encode(secret)
			got := Values(before+encoded+after, []string{secret})
			if name == "plain" && len(secret) >= minInWord && !strings.Contains(secret, "x") && strings.Contains(got, secret) {
				t.Fatalf("%q is visible in %q", secret, got)
			}
		}
	})
}

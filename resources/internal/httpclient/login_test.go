package httpclient

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/golang-jwt/jwt/v5"

	"github.com/drm-cluster/drm/resources/internal/egress"
)

// A login by RFC 7523, with a key file like a service account's. URL, headers and body agree on the time.
func TestLoginWithSignedAssertion(t *testing.T) {
	public, private, _ := ed25519.GenerateKey(nil)
	der, _ := x509.MarshalPKCS8PrivateKey(private)
	account, _ := json.Marshal(map[string]string{"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))})
	file := filepath.Join(t.TempDir(), "account.json")
	if err := os.WriteFile(file, account, 0o600); err != nil {
		t.Fatal(err)
	}
	issuer, api := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"access_token": "granted"}`) }), serve(t, respondOK)
	c := open(t, api.URL, `, "auth": {"type": "login", "url": "`+issuer.URL+`/token?at=${time.UnixNano()}", "token": "data.access_token",
		"secrets": {"account": {"from_file": `+strconv.Quote(file)+`}},
		"headers": {"Proof": "${time.UnixNano()} ${sha256(request.body, 'hex')}"},
		"body": "assertion=${jwt(fromJSON(secret.account).private_key, {sub: string(time.UnixNano()), exp: time.Unix() + 3600})}"}`, egress.Network{})
	for range 2 {
		if _, err := c.postHello(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	proofs := issuer.headerValues("Proof")
	if got := fmt.Sprint(api.headerValues("Authorization")); got != "[Bearer granted Bearer granted]" || len(proofs) != 1 {
		t.Fatalf("the API got %s after %d logins; want the token of one login twice", got, len(proofs))
	}
	at, body := issuer.requests[0].URL.Query().Get("at"), issuer.bodies[0]
	form, _ := url.ParseQuery(body)
	if _, err := jwt.Parse(form.Get("assertion"), func(*jwt.Token) (any, error) { return public, nil }, jwt.WithSubject(at)); err != nil {
		t.Errorf("the assertion is refused: %v", err)
	}
	if want := fmt.Sprintf("%s %x", at, sha256.Sum256([]byte(body))); proofs[0] != want {
		t.Errorf("the header is %s; want %s", proofs[0], want)
	}
}

// A token is stored under the digest of its login, which an edit of a header must change.
func TestEditedHeaderNeedsAnotherLogin(t *testing.T) {
	digestFor := func(user string) string {
		digest, _ := open(t, "https://a.example", `, "auth": {"type": "login", "url": "https://a.example", "token": "data.token",
			"headers": {"User": "`+user+` ${time}"}}`, egress.Network{}).pinSecrets()
		return digest
	}
	if a, again, b := digestFor("a"), digestFor("a"), digestFor("b"); a != again || a == b {
		t.Errorf("the digests are %x, %x and %x; want only the last to differ", a, again, b)
	}
}

func TestLoginByGET(t *testing.T) {
	api := serve(t, respondOK)
	issuer := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/old" && r.Method == http.MethodGet {
			http.Redirect(w, r, "/new?"+r.URL.RawQuery, http.StatusMovedPermanently)
			return
		}
		fmt.Fprintf(w, `{"token": "%s-%s-%d%s"}`, r.Method, r.URL.Query().Get("key"), r.ContentLength, r.Header.Get("Content-Type"))
	})
	c := open(t, api.URL, `, "auth": {"type": "login", "method": "GET", "url": "`+issuer.URL+`/old?key=${secret:key}", "token": "data.token",
		"secrets": {"key": "a&b"}}`, egress.Network{})
	if _, err := c.postHello(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(api.headerValues("Authorization")), "[Bearer GET-a&b-0]"; got != want {
		t.Errorf("the API got %s; want %s", got, want)
	}
}

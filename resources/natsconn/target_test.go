//go:build e2e

package natsconn

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"

	"github.com/drm-cluster/drm/test/certtest"
	"github.com/drm-cluster/drm/test/natstest"
)

// newKeyPair creates a key pair and returns it with its public key and seed.
func newKeyPair(t *testing.T, create func() (nkeys.KeyPair, error)) (pair nkeys.KeyPair, public string, seed []byte) {
	t.Helper()
	pair, err := create()
	if err != nil {
		t.Fatal(err)
	}
	if public, err = pair.PublicKey(); err != nil {
		t.Fatal(err)
	}
	if seed, err = pair.Seed(); err != nil {
		t.Fatal(err)
	}
	return pair, public, seed
}

// operatorMode returns an option that makes a server authenticate users by JWT, and the .creds file of one user.
func operatorMode(t *testing.T) (configure func(*server.Options), creds []byte) {
	t.Helper()
	operator, operatorKey, _ := newKeyPair(t, nkeys.CreateOperator)
	account, accountKey, _ := newKeyPair(t, nkeys.CreateAccount)
	_, userKey, seed := newKeyPair(t, nkeys.CreateUser)
	accountJWT, err := jwt.NewAccountClaims(accountKey).Encode(operator)
	if err != nil {
		t.Fatal(err)
	}
	userJWT, err := jwt.NewUserClaims(userKey).Encode(account)
	if err != nil {
		t.Fatal(err)
	}
	if creds, err = jwt.FormatUserConfig(userJWT, seed); err != nil {
		t.Fatal(err)
	}
	resolver := &server.MemAccResolver{}
	if err := resolver.Store(accountKey, accountJWT); err != nil {
		t.Fatal(err)
	}
	return func(o *server.Options) {
		o.JetStream, o.TrustedKeys, o.AccountResolver = false, []string{operatorKey}, resolver
	}, creds
}

// Each auth type is accepted by a server that requires it, and connecting without it fails.
func TestAuth(t *testing.T) {
	t.Parallel()
	_, user, seed := newKeyPair(t, nkeys.CreateUser)
	jwts, creds := operatorMode(t)
	file := filepath.Join(t.TempDir(), "user.creds")
	if err := os.WriteFile(file, creds, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		auth      string
		configure func(*server.Options)
	}{
		"password": {
			`{"type": "password", "username": "drm", "password": "secret"}`,
			func(o *server.Options) { o.Users = []*server.User{{Username: "drm", Password: "secret"}} },
		},
		"token": {`{"type": "token", "token": "secret"}`, func(o *server.Options) { o.Authorization = "secret" }},
		"nkey": {
			`{"type": "nkey", "seed": "` + string(seed) + `"}`,
			func(o *server.Options) { o.Nkeys = []*server.NkeyUser{{Nkey: user}} },
		},
		"creds": {`{"type": "creds", "creds": {"from_file": "` + file + `"}}`, jwts},
	} {
		t.Run(name, func(t *testing.T) {
			srv := natstest.Start(t, c.configure)
			all := newLocalConns()
			with := all.Open(mustTarget(t, srv.URL, `, "auth": `+c.auth))
			defer with.Close()
			mustConnect(t, with)
			without := all.Open(mustTarget(t, srv.URL, ""))
			defer without.Close()
			if err := awaitConnectError(t, without, 100*time.Millisecond); !strings.Contains(err.Error(), "see auth") {
				t.Fatalf("without: %v", err)
			}
		})
	}
}

// Errors do not reveal a malformed secret.
func TestMalformedSecrets(t *testing.T) {
	t.Parallel()
	for _, auth := range []string{`{"type": "nkey", "seed": "SUBROKEN"}`, `{"type": "creds", "creds": "SUBROKEN"}`} {
		c := newLocalConns().Open(mustTarget(t, "nats://127.0.0.1:1", `, "auth": `+auth))
		err := awaitConnectError(t, c, 50*time.Millisecond)
		c.Close()
		if !strings.Contains(err.Error(), "authenticate: read auth.") || strings.Contains(err.Error(), "SUBROKEN") {
			t.Errorf("%s: %v", auth, err)
		}
	}
}

// A tls:// URL connects with a client certificate, and an unknown certificate is rejected.
func TestTLS(t *testing.T) {
	t.Parallel()
	authority := certtest.New(t, t.TempDir())
	authority.Leaf("nats")
	authority.Leaf("drm")
	srv := natstest.Start(t, func(o *server.Options) { o.TLSConfig, o.TLSVerify = authority.Server("nats"), true })
	all := newLocalConns()
	ours := `"ca_file": "` + authority.Cert("ca") + `", "cert_file": "` + authority.Cert("drm") + `", "key_file": "` + authority.Key("drm") + `"`
	known := all.Open(mustTarget(t, srv.URL, `, "tls": {`+ours+`}`))
	defer known.Close()
	if _, err := mustConnect(t, known).TLSConnectionState(); err != nil {
		t.Fatal(err)
	}
	stranger := all.Open(mustTarget(t, srv.URL, ""))
	defer stranger.Close()
	if err := awaitConnectError(t, stranger, 200*time.Millisecond); !strings.Contains(err.Error(), "see tls.ca_file") {
		t.Fatalf("an unknown CA: %v", err)
	}
	plain := natstest.Start(t)
	wanted := all.Open(mustTarget(t, "tls://"+strings.TrimPrefix(plain.URL, "nats://"), ""))
	defer wanted.Close()
	if err := awaitConnectError(t, wanted, 200*time.Millisecond); !strings.Contains(err.Error(), "not support TLS: see url") {
		t.Fatalf("a server without TLS: %v", err)
	}
}

// Each error in a target names its field.
func TestSpecs(t *testing.T) {
	t.Parallel()
	for spec, want := range map[string]string{
		`{}`:                                                                                  "url is missing",
		`{"url": "http://a:1"}`:                                                               "url has the scheme",
		`{"url": "nats://u:p@a:4222"}`:                                                        "put them into auth",
		`{"url": "nats://a:4222/x"}`:                                                          "a path or query",
		`{"url": "nats://a:4222,tls://b:4222"}`:                                               "url mixes",
		`{"url": "nats://a:4222,"}`:                                                           "url is missing",
		`{"url": "nats://a", "tls": {"server_name": "b"}}`:                                    "tls is set",
		`{"url": "tls://a", "tls": {"cert_file": "b"}}`:                                       "tls needs both",
		`{"url": "nats://a", "auth": {"type": "basic"}}`:                                      "auth.type is",
		`{"url": "nats://a", "auth": {}}`:                                                     "auth.type is missing",
		`{"url": "nats://a", "auth": {"type": "token"}}`:                                      "auth.token is missing",
		`{"url": "nats://a", "auth": {"type": "nkey", "creds": "x"}}`:                         "auth.seed is missing",
		`{"url": "nats://a", "auth": {"type": "token", "token": "x", "seed": "y"}}`:           "auth.seed is set",
		`{"url": "nats://a", "auth": {"type": "token", "token": "x", "username": "y"}}`:       "auth.username belongs",
		`{"url": "nats://a", "auth": {"type": "password", "password": "x"}}`:                  "auth.username belongs",
		`{"url": "nats://a", "auth": {"type": "password", "username": "x", "passwort": "x"}}`: "did you mean",
	} {
		if _, err := decodeTarget(spec); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q in it", spec, err, want)
		}
	}
}

package natsconn

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nkeys"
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

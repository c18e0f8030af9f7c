//go:build e2e

package natsconn

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/natstest"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// Equal targets share a connection, which is closed with its last user.
func TestEqualTargetsShareAConnection(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	all := newLocalConns()
	first := all.Open(mustTarget(t, srv.URL, ""))
	second := all.Open(mustTarget(t, srv.URL, `, "auth": {"type": "none"}`))
	other := all.Open(mustTarget(t, srv.URL, `, "auth": {"type": "token", "token": "ignored"}`))
	a, b, c := mustConnect(t, first), mustConnect(t, second), mustConnect(t, other)
	if a != b || a == c || srv.Clients() != 2 {
		t.Fatalf("%d connections for three users of two targets; the first two the same: %t", srv.Clients(), a == b)
	}
	first.Close()
	first.Close()
	if b.IsClosed() {
		t.Fatal("the first to leave closed it for the second")
	}
	second.Close()
	other.Close()
	if !b.IsClosed() || !c.IsClosed() || all.links.Len() != 0 {
		t.Fatal("the last to leave left it open")
	}
	if _, err := second.Get(t.Context()); err == nil || !strings.Contains(err.Error(), ErrClosed.Error()) {
		t.Fatalf("after Close there is %v", err)
	}
}

// A server is reconnected after a restart, and also if it is down at first.
func TestConnectsAgain(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	srv.Stop()
	c := newLocalConns().Open(mustTarget(t, srv.URL, ""))
	defer c.Close()
	if err := awaitConnectError(t, c, 100*time.Millisecond); !strings.Contains(err.Error(), "refused") {
		t.Fatalf("a server that is not there: %v", err)
	}
	srv.Start(t)
	before := mustConnect(t, c)
	connected := c.share.Value.snapshot()
	srv.Stop()
	select {
	case <-connected.superseded:
	case <-time.After(testTimeout):
		t.Fatal("it is never noticed that the server has gone")
	}
	srv.Start(t)
	if after := mustConnect(t, c); after == before || !after.IsConnected() {
		t.Fatal("the lost connection was returned again")
	}
}

// Addresses that the egress guard forbids are not dialed.
func TestGuardBlocksForbiddenAddresses(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	c := New(&egress.Guard{}, "", slog.New(slog.DiscardHandler)).Open(mustTarget(t, srv.URL, ""))
	defer c.Close()
	if err := awaitConnectError(t, c, 200*time.Millisecond); !egress.IsBlocked(err) {
		t.Fatalf("want it refused by the guard, have %v", err)
	}
}

// Wrong credentials are retried with a backoff, and never appear in errors.
func TestWrongCredentials(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t, func(o *server.Options) { o.Authorization = "right" })
	file := filepath.Join(t.TempDir(), "token")
	write := func(token string) {
		if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("very-wrong")
	c := newLocalConns().Open(mustTarget(t, srv.URL, `, "auth": {"type": "token", "token": {"from_file": "`+file+`"}}`))
	defer c.Close()
	err := awaitConnectError(t, c, 500*time.Millisecond)
	if !strings.Contains(err.Error(), "see auth") || strings.Contains(err.Error(), "very-wrong") {
		t.Fatalf("wrong credentials: %v", err)
	}
	if n := srv.Connects(t); n < 1 || n > 30 {
		t.Fatalf("%d attempts in half a second", n)
	}
	write("right")
	mustConnect(t, c)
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
	if _, err := inspectTLS(mustConnect(t, known)); err != nil {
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
